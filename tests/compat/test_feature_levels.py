"""A cluster of the previous release is upgraded under load, and feature levels are raised."""

import contextlib
import json
import signal
import subprocess

import frozen_coordinators
import pytest
from cluster import Load
from commands import shown
from commands import run as command
from compacted import PROMPT, WHOLE_LOG, latest, read, versions, wait_for, write
from confluent_kafka import KafkaException, Producer
from conftest import BINARY
from frozen_folders import (
    NEWEST_LEVEL, PREVIOUS, PREVIOUS_LEVEL, RELEASE, SETTINGS, THREE_NODES_AT_LEVEL_2, THREE_NODES_AT_LEVEL_8,
    THREE_NODES_AT_LEVEL_12, THREE_NODES_AT_LEVEL_17, THREE_NODES_AT_LEVEL_19, needs_previous, open_cluster,
    replace_build, unpack,
)
from frozen_folders import read as read_frozen


def replace(cluster, node, binary):
    replace_build(node, binary)
    cluster.wait_in_sync("load")


def commit(cluster, topic):
    """Writes one record in a transaction."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "id", "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(topic, b"committed", b"key", partition=0)
    producer.commit_transaction(60)


def dismiss_set_aside(cluster):
    """`cluster status` exits with 3 while node 1 has records that it has set aside."""
    for entry in cluster.node(1).folder.glob("set-aside/*/*.log"):
        entry.unlink()


def cluster_at_level_2(make_cluster):
    """Returns it, with the records of its two `compact` topics."""
    cluster, _ = open_cluster(make_cluster, THREE_NODES_AT_LEVEL_2, settings={**PROMPT, "transaction.max.timeout.ms": "long"})
    cluster.create("load")
    cluster.create("paid", 1)
    cluster.create("__transaction_state", 2, 1, **{"retention.ms": 1, "min.insync.replicas": 1})
    written = {}
    for topic in ("state", "history"):
        cluster.create(topic, 1, **WHOLE_LOG)
        written[topic] = write(cluster, topic, [*versions(200), (None, b"no key"), (b"", b"empty key"), *versions(200)])
        command(cluster, "config", "set", "topic", topic, "cleanup.policy=compact")
    return cluster, written


def check_held_back_by_node_3(cluster):
    refused = command(cluster, "cluster", "upgrade", code=1)
    assert f"broker 3 runs a build that knows levels up to {PREVIOUS_LEVEL}" in refused
    assert refused.endswith("hold it back: 3\n")
    asked = [BINARY, "cluster", "upgrade", "--dry-run", "--output", "json", "--bootstrap", cluster.bootstrap]
    done = subprocess.run(asked, check=False, capture_output=True, timeout=60)
    told = json.loads(done.stdout)
    assert (done.returncode, told["level"], told["held_back_by"], told["is_raised"]) == (1, PREVIOUS_LEVEL, [3], False)


def check_operators_are_told(cluster):
    # A node logs the advice when it starts.
    replace(cluster, cluster.node(3), BINARY)
    for text in (cluster.command("status"), cluster.node(3).log_text()):
        assert "`millrace cluster upgrade` enables transactions (level 3), compaction (level 4)" in text
        assert "latest record of each key: history, state. " in text and "cleanup.policy=`" in text
    assert "Invalid value long for configuration transaction.max.timeout.ms" in cluster.node(3).log_text()
    assert f"would go from 2 to {NEWEST_LEVEL}" in cluster.command("upgrade", "--dry-run")
    features = shown(cluster, "cluster", "status")["features"]
    assert (features["level"], features["compact_topics"]) == (2, ["history", "state"])


def check_previous_build_refuses(cluster, node):
    node.signal(signal.SIGTERM)
    assert node.process.wait(30) == 0
    logged = len(node.log_text())
    node.binary = PREVIOUS
    assert node.launch().process.wait(30) == 1
    # It reads its checkpoint, which has the times of appends now, before the metadata with the level.
    refusal = "feature bits 0x10 are unknown to this build; use the release that wrote it"
    assert refusal in node.log_text()[logged:], node.log_text()[logged:]
    node.binary = BINARY
    node.launch().wait_ready()
    cluster.wait_in_sync("load")


@needs_previous
def test_a_cluster_of_the_previous_release_rolls_to_the_newest_level(make_cluster):
    """It has transactions, a cleaned log, a `memory` topic and all types of groups."""
    cluster, expected = open_cluster(make_cluster, f"{RELEASE[:8]}-three-nodes.tar.xz", binary=PREVIOUS)
    dismiss_set_aside(cluster)
    assert shown(cluster, "cluster", "status")["features"]["level"] == PREVIOUS_LEVEL
    cluster.create("load")
    cluster.create("paid", 1)
    load = Load(cluster, "load", pause=0.1)
    commits = 0

    def check_transactions():
        nonlocal commits
        commit(cluster, "paid")
        commits += 1
        cluster.wait("the transaction is visible", lambda: len(read(cluster, "paid")) == commits)

    for node in cluster.nodes:
        if node.number == 3 and NEWEST_LEVEL > PREVIOUS_LEVEL:
            check_held_back_by_node_3(cluster)
        replace(cluster, node, BINARY)
        check_transactions()
    # Nothing new is written yet, so the previous build takes a folder back.
    replace(cluster, cluster.node(1), PREVIOUS)
    check_transactions()
    replace(cluster, cluster.node(1), BINARY)

    raised = json.loads(cluster.command("upgrade", "--output", "json"))
    assert (raised["level"], raised["target_level"]) == (PREVIOUS_LEVEL, NEWEST_LEVEL)
    assert shown(cluster, "cluster", "status")["features"]["level"] == NEWEST_LEVEL
    check_transactions()
    assert load.finish() > 500
    if NEWEST_LEVEL > PREVIOUS_LEVEL:
        check_previous_build_refuses(cluster, cluster.node(cluster.partitions("compacted")[0].leader))
    assert read_frozen({"bootstrap.servers": cluster.bootstrap}, expected["records"]) == expected["records"]
    frozen_coordinators.check_aborted(cluster)


@pytest.mark.parametrize(("level", "archive"), [
    (8, THREE_NODES_AT_LEVEL_8),
    (12, THREE_NODES_AT_LEVEL_12),
    (17, THREE_NODES_AT_LEVEL_17),
    (19, THREE_NODES_AT_LEVEL_19),
])
def test_a_cluster_at_an_older_level_waits_for_its_last_node_and_rises_under_load(make_cluster, level, archive):
    cluster = make_cluster(settings=SETTINGS, racks=True, start=False)
    expected = unpack(archive, cluster.dir)
    for node in cluster.nodes:
        node.settings["memory.journal.dir"] = cluster.dir
    *early, last = cluster.nodes
    with contextlib.chdir(cluster.dir):
        for node in early:
            node.launch()
        for node in early:
            node.wait_ready()
        # The metadata has node 3 as the release of that level registered it.
        assert f"broker 3 runs a build that knows levels up to {level}" in command(cluster, "cluster", "upgrade", code=1)
        last.launch().wait_ready()
    for topic in expected["topics"]:
        cluster.wait_in_sync(topic)
    dismiss_set_aside(cluster)
    cluster.create("load")
    cluster.create("paid", 1)
    load = Load(cluster, "load", pause=0.1)
    commit(cluster, "paid")
    cluster.wait("the load runs", lambda: len(load.acked) > 250)
    assert "needs feature level 20" in command(cluster, "config", "set", "topic", "paid", "replica.placement.fixed=true", code=1)

    raised = json.loads(cluster.command("upgrade", "--output", "json"))
    assert (raised["level"], raised["target_level"]) == (level, NEWEST_LEVEL)
    assert shown(cluster, "cluster", "status")["features"]["level"] == NEWEST_LEVEL
    commit(cluster, "paid")
    cluster.wait("both transactions are visible", lambda: len(read(cluster, "paid")) == 2)
    before = len(load.acked)
    cluster.wait("the load goes on", lambda: len(load.acked) > before + 250)
    assert load.finish() > 500
    assert read_frozen({"bootstrap.servers": cluster.bootstrap}, expected["records"]) == expected["records"]
    frozen_coordinators.check_aborted(cluster)


def test_new_capabilities_wait_for_their_levels(make_cluster):
    cluster, written = cluster_at_level_2(make_cluster)
    load = Load(cluster, "load", pause=0.1)
    check_operators_are_told(cluster)
    with pytest.raises(KafkaException, match="millrace cluster upgrade"):
        commit(cluster, "paid")
    assert "needs feature level 5" in command(cluster, "config", "set", "topic", "paid", "durability=memory", code=1)
    of_group = ["config", "set", "group", "g"]
    assert "needs feature level 6" in command(cluster, *of_group, "consumer.session.timeout.ms=50000", code=1)

    assert cluster.command("upgrade", "--to", 3) == "the feature level is now 3: transactions (level 3)\n"
    cluster.wait_in_sync("__transaction_state")
    commit(cluster, "paid")
    assert read(cluster, "paid") == [(0, b"key", b"committed")]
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
    assert cluster.command("upgrade", "--to", 9) == "the feature level is now 9: checks for lost records (level 9)\n"
    for resource in (of_all, ["config", "set", "topic", "history"]):
        assert "needs feature level 10" in command(cluster, *resource, "commit.quorum=majority", code=1)
    assert cluster.command("upgrade", "--to", 10) == "the feature level is now 10: commits at a majority (level 10)\n"
    command(cluster, *of_all, "commit.quorum=majority")
    mirror = ["mirror", "create", "move", "--from", cluster.bootstrap, "--all"]
    assert "mirrors need feature level 11" in command(cluster, *mirror, code=1)
    assert cluster.command("upgrade", "--to", 11) == "the feature level is now 11: mirrors (level 11)\n"
    assert "needs feature level 12" in command(cluster, "config", "set", "topic", "paid", "remote.storage.enable=true", code=1)
    assert cluster.command("upgrade", "--to", 12) == "the feature level is now 12: tiered storage (level 12)\n"
    no_backup = ["config", "set", "topic", "paid", "remote.storage.backup=false"]
    assert "needs feature level 16" in command(cluster, *no_backup, code=1)
    if NEWEST_LEVEL > 12:
        assert cluster.command("upgrade").startswith(f"the feature level is now {NEWEST_LEVEL}: ")
    wait_for(cluster, "state", latest(written["state"]))
    assert read(cluster, "history") == written["history"]
    assert "feature level" not in cluster.command("status")
    assert cluster.command("upgrade") == f"the feature level is already {NEWEST_LEVEL}\n"
    assert "does not go down" in command(cluster, "cluster", "upgrade", "--to", 3, code=1)
    assert load.finish() > 500
