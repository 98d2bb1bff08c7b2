"""Clusters without settings for their safety."""

import pytest
from cluster import Load
from confluent_kafka.admin import ConfigResource, ResourceType

UNSET = {"default.replication.factor": None, "min.insync.replicas": None, "offsets.topic.num.partitions": 3}


def min_insync(cluster, topic):
    admin = cluster.admin()
    (described,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
    return int(described.result(20)["min.insync.replicas"].value)


@pytest.mark.parametrize(("nodes", "given", "expected"), [(3, None, (3, 2)), (3, 1, (1, 1)), (2, None, (1, 1))])
def test_three_nodes_have_safe_defaults_unless_values_are_given(make_cluster, nodes, given, expected):
    cluster = make_cluster(count=nodes, settings=UNSET | {"default.replication.factor": given, "min.insync.replicas": given})
    cluster.create("t", 1, -1)
    assert (len(cluster.partitions("t")[0].replicas), min_insync(cluster, "t")) == expected
    cluster.create("single", replicas=1)
    load = Load(cluster, "single")
    cluster.wait("a topic with one replica takes records", lambda: load.acked)
    load.finish()
