"""A cluster of the previous release is upgraded under load, and its feature level is raised."""

import json
import os
import signal
import subprocess

import pytest
from cluster import Load
from compacted import PROMPT, WHOLE_LOG, latest, read, versions, wait_for, write
from confluent_kafka import KafkaException, Producer
from conftest import BINARY
from test_command_line import run as command
from test_command_line import shown

PREVIOUS = os.environ.get("MILLRACE_TEST_PREVIOUS")
needs_previous = pytest.mark.skipif(not PREVIOUS, reason="needs the build of tests/compat/upgrade-from")


def replace(cluster, node, binary):
    node.signal(signal.SIGTERM)
    assert node.process.wait(30) == 0, node.log_text()
    node.binary = binary
    node.launch().wait_ready()
    cluster.wait_in_sync("load")


def commit(cluster, topic):
    """Writes one record in a transaction."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "id", "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, b"committed", b"key", partition=0)
    producer.commit_transaction(60)


def old_cluster(make_cluster):
    """Returns it, with the records of its two `compact` topics."""
    cluster = make_cluster(start=False, settings={**PROMPT, "transaction.max.timeout.ms": "long"})
    for node in cluster.nodes:
        node.binary = PREVIOUS
    cluster.start_all()
    cluster.create("load")
    cluster.create("orders", 1)
    cluster.create("__transaction_state", 2, 1, **{"retention.ms": 1, "min.insync.replicas": 1})
    written = {}
    for topic in ("state", "history"):
        cluster.create(topic, 1, **WHOLE_LOG)
        written[topic] = write(cluster, topic, [*versions(200), (None, b"no key"), (b"", b"empty key"), *versions(200)])
        command(cluster, "config", "set", "topic", topic, "cleanup.policy=compact")
    return cluster, written


def check_held_back_by_node_3(cluster):
    refused = command(cluster, "cluster", "upgrade", code=1)
    assert "broker 3 runs a build that knows levels up to 2" in refused and refused.endswith("hold it back: 3\n")
    asked = [BINARY, "cluster", "upgrade", "--dry-run", "--output", "json", "--bootstrap", cluster.bootstrap]
    done = subprocess.run(asked, check=False, capture_output=True, timeout=60)
    told = json.loads(done.stdout)
    assert (done.returncode, told["level"], told["held_back_by"], told["is_raised"]) == (1, 2, [3], False)


def check_operators_are_told(cluster):
    for text in (cluster.command("status"), cluster.node(3).log_text()):
        assert "`millrace cluster upgrade` enables transactions (level 3), compaction (level 4)" in text
        assert "latest record of each key: history, state. " in text and "cleanup.policy=`" in text
    assert "Invalid value long for configuration transaction.max.timeout.ms" in cluster.node(3).log_text()
    assert "would go from 2 to 9" in cluster.command("upgrade", "--dry-run")
    features = shown(cluster, "cluster", "status")["features"]
    assert (features["level"], features["compact_topics"]) == (2, ["history", "state"])


def check_previous_build_refuses(cluster, node):
    node.signal(signal.SIGTERM)
    assert node.process.wait(30) == 0
    logged = len(node.log_text())
    node.binary = PREVIOUS
    assert node.launch().process.wait(30) == 1
    assert "use the release that wrote it" in node.log_text()[logged:], node.log_text()[logged:]
    node.binary = BINARY
    node.launch().wait_ready()
    cluster.wait_in_sync("state")


@needs_previous
def test_new_capabilities_wait_for_their_levels(make_cluster):
    cluster, written = old_cluster(make_cluster)
    load = Load(cluster, "load", pause=0.1)
    replace(cluster, cluster.node(1), BINARY)
    replace(cluster, cluster.node(2), BINARY)
    check_held_back_by_node_3(cluster)
    replace(cluster, cluster.node(3), BINARY)
    check_operators_are_told(cluster)
    with pytest.raises(KafkaException, match="millrace cluster upgrade"):
        commit(cluster, "orders")
    assert "needs feature level 5" in command(cluster, "config", "set", "topic", "orders", "durability=memory", code=1)
    of_group = ["config", "set", "group", "g"]
    assert "needs feature level 6" in command(cluster, *of_group, "consumer.session.timeout.ms=50000", code=1)
    # Nothing new is written yet, so the previous build takes a folder back.
    replace(cluster, cluster.node(1), PREVIOUS)
    replace(cluster, cluster.node(1), BINARY)

    assert cluster.command("upgrade", "--to", 3) == "the feature level is now 3: transactions (level 3)\n"
    cluster.wait_in_sync("__transaction_state")
    commit(cluster, "orders")
    assert read(cluster, "orders") == [(0, b"key", b"committed")]
    assert {topic: read(cluster, topic) for topic in written} == written, "nothing is cleaned below level 4"

    command(cluster, "config", "set", "topic", "history", "cleanup.policy=")
    raised = json.loads(cluster.command("upgrade", "--to", 6, "--output", "json"))
    assert (raised["is_raised"], raised["target_level"], raised["compact_topics"]) == (True, 6, ["state"])
    command(cluster, *of_group, "consumer.session.timeout.ms=50000")
    assert "needs feature level 7" in command(cluster, *of_group, "share.auto.offset.reset=earliest", code=1)
    assert cluster.command("upgrade", "--to", 7) == "the feature level is now 7: share groups (level 7)\n"
    of_all = ["config", "set", "broker", "default"]
    assert "needs feature level 8" in command(cluster, *of_all, "log.retention.ms=30d", code=1)
    command(cluster, *of_all, "log.cleaner.backoff.ms=60")
    assert cluster.command("upgrade", "--to", 8) == "the feature level is now 8: cluster-wide defaults (level 8)\n"
    command(cluster, *of_all, "log.retention.ms=30d")
    assert cluster.command("upgrade") == "the feature level is now 9: checks for lost records (level 9)\n"
    wait_for(cluster, "state", latest(written["state"]))
    assert read(cluster, "history") == written["history"]
    assert "feature level" not in cluster.command("status")
    assert cluster.command("upgrade") == "the feature level is already 9\n"
    assert "does not go down" in command(cluster, "cluster", "upgrade", "--to", 3, code=1)
    assert load.finish() > 500
    check_previous_build_refuses(cluster, cluster.node(cluster.partitions("state")[0].leader))
    wait_for(cluster, "state", latest(written["state"]))
