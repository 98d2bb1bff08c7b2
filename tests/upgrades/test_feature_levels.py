"""A cluster of the previous release is upgraded under load, and feature levels are raised."""

import contextlib
import json
import pathlib
import re
import signal
import subprocess
from collections.abc import Callable

import frozen_coordinators
import pytest
from cluster import Cluster, Load, Node
from commands import shown
from commands import run as command
from compacted import PROMPT, WHOLE_LOG, latest, read, versions, wait_for, write
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource
from conftest import BINARY
from frozen_folders import (
    NEWEST_LEVEL, PREVIOUS, PREVIOUS_LEVEL, RELEASE, SETTINGS, THREE_NODES_AT_LEVEL_2, THREE_NODES_AT_LEVEL_8,
    THREE_NODES_AT_LEVEL_12, THREE_NODES_AT_LEVEL_17, THREE_NODES_AT_LEVEL_19, needs_previous, open_cluster,
    replace_build, start_on_folders, unpack,
)
from frozen_folders import read as read_frozen

COORDINATORS_TOPICS = ("__transaction_state", "__share_group_state")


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


def check_held_back_by_node_3(cluster):
    refused = command(cluster, "cluster", "upgrade", code=1)
    assert f"broker 3 runs a build that knows levels up to {PREVIOUS_LEVEL}" in refused
    assert refused.endswith("hold it back: 3\n")
    asked = [BINARY, "cluster", "upgrade", "--dry-run", "--output", "json", "--bootstrap", cluster.bootstrap]
    done = subprocess.run(asked, check=False, capture_output=True, timeout=60)
    told = json.loads(done.stdout)
    assert (done.returncode, told["level"], told["held_back_by"], told["is_raised"]) == (1, PREVIOUS_LEVEL, [3], False)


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


def level_of(cluster: Cluster) -> int:
    return int(shown(cluster, "cluster", "status")["features"]["level"])


@pytest.mark.parametrize(("level", "archive"), [
    (8, THREE_NODES_AT_LEVEL_8),
    (12, THREE_NODES_AT_LEVEL_12),
    (17, THREE_NODES_AT_LEVEL_17),
    (19, THREE_NODES_AT_LEVEL_19),
])
def test_a_cluster_at_an_older_level_starts_without_its_last_node_and_rises_under_load(make_cluster, level, archive):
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
        assert command(cluster, "cluster", "upgrade", "--to", PREVIOUS_LEVEL).endswith(f"already {PREVIOUS_LEVEL}\n")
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

    raised = json.loads(cluster.command("upgrade", "--output", "json"))
    assert (raised["level"], raised["target_level"]) == (PREVIOUS_LEVEL, NEWEST_LEVEL)
    assert level_of(cluster) == NEWEST_LEVEL
    commit(cluster, "paid")
    cluster.wait("both transactions are visible", lambda: len(read(cluster, "paid")) == 2)
    before = len(load.acked)
    cluster.wait("the load goes on", lambda: len(load.acked) > before + 250)
    assert load.finish() > 500
    assert read_frozen({"bootstrap.servers": cluster.bootstrap}, expected["records"]) == expected["records"]
    frozen_coordinators.check_aborted(cluster)


def check_operators_are_told(cluster: Cluster, node: Node) -> None:
    for text in (cluster.command("status"), node.log_text()):
        assert f"`millrace cluster upgrade` enables defaults that lose and skip nothing (level {NEWEST_LEVEL})" in text
    assert f"raised the feature level to {PREVIOUS_LEVEL}" in node.log_text()
    assert "another node's default: diverged, history, inherited, load, orders, paid, state, trimmed. " in node.log_text()
    assert "Invalid value long for configuration transaction.max.timeout.ms" in node.log_text()


@needs_previous
def test_a_cluster_of_the_previous_release_at_level_2_rolls_under_load_and_keeps_every_record(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Level 4 begins to compact. Only node 3, which is upgraded last, has `compact` as its default."""
    cluster = make_cluster(settings={**SETTINGS, **PROMPT, "transaction.max.timeout.ms": "long"}, racks=True, start=False)
    first, second, last = cluster.nodes
    last.settings["log.cleanup.policy"] = "compact"
    expected = start_on_folders(cluster, THREE_NODES_AT_LEVEL_2, binary=PREVIOUS)
    cluster.create("load", **{"cleanup.policy": "compact"})
    cluster.create("paid", 1)
    written = {}
    for topic, policy in (("state", "compact"), ("history", "compact,delete"), ("inherited", None)):
        cluster.create(topic, 1, **WHOLE_LOG, **({"cleanup.policy": policy} if policy else {}))
        written[topic] = write(cluster, topic, [*versions(200), (b"key-1", None), *versions(200, keys=1)])
    load = Load(cluster, "load", pause=0.1)
    assert level_of(cluster) == 2

    def check_cleaners_spare_old_topics(new_topic: str) -> None:
        cluster.create(new_topic, 1, **WHOLE_LOG, **{"cleanup.policy": "compact"})
        wait_for(cluster, new_topic, latest(write(cluster, new_topic, versions(200))))
        assert {topic: read(cluster, topic) for topic in written} == written

    # The other two make up the quorum and its leader meanwhile.
    replace(cluster, first, BINARY)
    assert level_of(cluster) == PREVIOUS_LEVEL
    check_operators_are_told(cluster, first)
    commit(cluster, "paid")
    check_cleaners_spare_old_topics("beside-old-nodes")
    for node, binary in ((first, PREVIOUS), (second, BINARY), (first, BINARY), (last, BINARY)):
        replace(cluster, node, binary)
    assert f"would go from {PREVIOUS_LEVEL} to {NEWEST_LEVEL}" in cluster.command("upgrade", "--dry-run")
    assert cluster.command("upgrade").startswith(f"the feature level is now {NEWEST_LEVEL}: ")
    cluster.reassign("inherited", {0: [3]})
    cluster.wait("node 3 has the only replica", lambda: cluster.partitions("inherited")[0].replicas == [3])
    # As a deployment applies the topic's unchanged definition again.
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    definition = {name: str(value) for name, value in {**WHOLE_LOG, "cleanup.policy": "compact"}.items()}
    [replaced] = admin.alter_configs([ConfigResource("topic", "state", definition)]).values()
    replaced.result(30)
    check_cleaners_spare_old_topics("at-the-newest-level")

    command(cluster, "config", "set", "topic", "state", "min.compaction.lag.ms=0")
    wait_for(cluster, "state", latest(written["state"]))
    assert read(cluster, "paid") == [(0, b"key", b"committed")]
    assert "feature level" not in cluster.command("status")
    assert cluster.command("upgrade") == f"the feature level is already {NEWEST_LEVEL}\n"
    assert "does not go down" in command(cluster, "cluster", "upgrade", "--to", 3, code=1)
    assert load.finish() > 500
    assert read_frozen({"bootstrap.servers": cluster.bootstrap}, expected["records"]) == expected["records"]


def without_reserved_names(build: str, folder: pathlib.Path) -> pathlib.Path:
    """A copy of a build that, like the first one, lets clients write to topics with the names of coordinators."""
    program = pathlib.Path(build).read_bytes()
    for name in COORDINATORS_TOPICS:
        program = program.replace(name.encode(), name.upper().encode())
    copy = folder / "millrace-without-reserved-names"
    copy.write_bytes(program)
    copy.chmod(0o755)
    return copy


@needs_previous
def test_a_clients_topics_with_the_names_of_coordinators_keep_their_records(
    make_cluster: Callable[..., Cluster],
) -> None:
    cluster = make_cluster(settings={**SETTINGS, **PROMPT}, racks=True, start=False)
    first, second, last = cluster.nodes
    lenient = without_reserved_names(PREVIOUS, cluster.dir)
    start_on_folders(cluster, THREE_NODES_AT_LEVEL_2, binary=lenient)
    cluster.create("load")
    cluster.create("paid", 1)
    written = {}
    for topic in COORDINATORS_TOPICS:
        cluster.create(topic, 1, **WHOLE_LOG, **{"cleanup.policy": "compact"})
        written[topic] = write(cluster, topic, versions(200))
    replace(cluster, second, PREVIOUS)
    replace(cluster, last, PREVIOUS)
    lenient.unlink()

    replace(cluster, first, BINARY)
    renamed = re.findall(r"It is now called ((__\w+)-\w+),", first.log_text())
    assert sorted(old for _, old in renamed) == sorted(COORDINATORS_TOPICS)

    def check_records() -> None:
        commit(cluster, "paid")
        for new, old in renamed:
            cluster.wait_in_sync(new)
            assert read(cluster, new) == written[old]

    check_records()
    for node in (second, last, first):
        replace(cluster, node, BINARY)
        check_records()
    assert len(cluster.partitions("__transaction_state")) == SETTINGS["transaction.state.log.num.partitions"]
