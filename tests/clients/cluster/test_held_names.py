"""The name of a deleted topic is not used again while a fenced broker may still serve that topic."""

import signal

import pytest
from commands import run
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import NewTopic


def test_a_killed_broker_holds_a_name_until_it_is_declared_stopped(make_cluster):
    cluster = make_cluster()
    admin = cluster.admin()

    def create(name, node):
        admin.create_topics([NewTopic(name, 1, replica_assignment=[[node]])])[name].result(20)

    def delete_without_node_3(name, ending):
        nonlocal admin
        create(name, 3)
        cluster.node(3).signal(ending)
        cluster.node(3).process.wait(30)
        admin = cluster.admin()
        cluster.wait("the topic has no leader", lambda: cluster.partitions(name)[0].leader == -1)
        admin.delete_topics([name])[name].result(20)

    assert "stop it first" in run(cluster, "config", "set", "broker", 3, "broker.stopped=true", code=1)
    delete_without_node_3("stopped", signal.SIGTERM)
    create("stopped", 1)

    cluster.node(3).launch().wait_ready()
    cluster.wait("it is back", lambda: 3 in admin.list_topics(timeout=20).brokers)
    delete_without_node_3("killed", signal.SIGKILL)
    with pytest.raises(KafkaException) as refused:
        create("killed", 1)
    error = refused.value.args[0]
    assert error.code() == KafkaError.POLICY_VIOLATION
    assert "`millrace config set broker 3 broker.stopped=true`" in error.str()
    run(cluster, "config", "set", "broker", 3, "broker.stopped=true")
    create("killed", 1)
