"""One disk loses records, or keeps an outdated log, while other replicas are sound."""

import contextlib
import pathlib
import shutil
import signal
import time

import pytest
from compacted import PROMPT, WHOLE_LOG, read, wait_for, write
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic


def records(first, end):
    return [(None, (b"<record %d>" % n).ljust(200, b".")) for n in range(first, end)]


def create(cluster, topic, replicas, **config):
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas], config=config)])[topic].result(20)
    cluster.wait_in_sync(topic, len(replicas))


def state(cluster, topic="t"):
    partition = cluster.partitions(topic)[0]
    return partition.leader, sorted(partition.isrs)


def read_to_end(cluster):
    """All records, once the leader knows its high watermark. Before that, a fetch may end early."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "end", "log_level": 0})

    def knows_end():
        with contextlib.suppress(KafkaException):
            return consumer.get_watermark_offsets(TopicPartition("t", 0), timeout=2)

    with contextlib.closing(consumer):
        cluster.wait("the leader knows the end", knows_end, timeout=60)
    return read(cluster, "t")


def configure(cluster, name, value):
    entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
    admin = cluster.admin()
    for done in admin.incremental_alter_configs([ConfigResource("topic", "t", incremental_configs=[entry])]).values():
        done.result(20)


def kill_at_once(nodes):
    for node in nodes:
        node.signal(signal.SIGSTOP)
    for node in nodes:
        node.kill()
        node.is_paused = False


def start(*nodes):
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_ready()


def snapshot(node):
    """Copies the folder of a running node. Returns the function that restores the copy."""
    copy = node.folder.with_suffix(".snapshot")
    node.signal(signal.SIGSTOP)
    shutil.copytree(node.folder, copy, ignore=shutil.ignore_patterns("*.new", "removed"))
    node.signal(signal.SIGCONT)

    def restore():
        shutil.rmtree(node.folder)
        copy.rename(node.folder)

    return restore


def damage_journal(folder, value, kind):
    """Damages the journal's write that has this value."""
    journal = next(file for file in folder.glob("journal/*.journal") if value in file.read_bytes())
    content = bytearray(journal.read_bytes())
    at = content.index(value)
    if kind == "zeros":
        content = bytes(len(content))
    else:
        content[at if kind == "body" else content.rindex(b"MRJ1", 0, at) + 9] ^= 4
    journal.write_bytes(content)
    return journal


@pytest.mark.parametrize("damage", ["zeros", "snapshot"])
def test_records_that_the_leader_lost_in_a_crash_of_all_nodes_return_from_a_follower(make_cluster, damage):
    cluster = make_cluster()
    create(cluster, "t", [1, 2, 3])
    written = write(cluster, "t", records(0, 100))
    restore = snapshot(cluster.node(1))
    written += write(cluster, "t", records(100, 500))
    assert state(cluster) == (1, [1, 2, 3])
    kill_at_once(cluster.nodes)
    if damage == "snapshot":
        restore()
    else:
        damage_journal(cluster.node(1).folder, b"<record 499>", damage)
    start(cluster.node(1), cluster.node(2))
    assert read_to_end(cluster) == written
    start(cluster.node(3))
    cluster.wait_in_sync("t")
    written += write(cluster, "t", records(500, 510))
    assert read_to_end(cluster) == written


def lose_the_leaders_tail(cluster, min_insync):
    """Nodes 1 and 2 have a partition, and all nodes die. Node 1 returns with 100 of 500 records, before node 2."""
    create(cluster, "t", [1, 2], **{"min.insync.replicas": str(min_insync)})
    written = write(cluster, "t", records(0, 100))
    first, second = cluster.node(1), cluster.node(2)
    restore = snapshot(first)
    written += write(cluster, "t", records(100, 500))
    # Node 2 stores its high watermark, so that it knows the records to be committed.
    cluster.wait("a checkpoint", lambda: (500).to_bytes(8, "little") in b"".join(
        file.read_bytes()[4096:] for file in second.folder.glob("agreed/*.agreed")))
    kill_at_once(cluster.nodes)
    restore()
    start(first, cluster.node(3))
    cluster.wait("node 2 is fenced", lambda: state(cluster) == (1, [1]))
    return written


def test_a_leader_waits_for_the_only_replica_that_can_confirm_its_log(make_cluster):
    cluster = make_cluster()
    written = lose_the_leaders_tail(cluster, min_insync=2)
    first = cluster.node(1)
    cluster.wait("a warning", lambda: "only once it has compared its log" in first.log_text())
    # An orderly stop in between does not make the log trustworthy.
    first.signal(signal.SIGTERM)
    assert first.process.wait(30) == 0
    start(first)
    cluster.wait("a warning", lambda: first.log_text().count("only once it has compared its log") > 1)
    start(cluster.node(2))
    assert read_to_end(cluster) == written


def test_a_leader_that_dropped_a_write_is_not_confirmed_by_a_replica_that_lags(make_cluster):
    cluster = make_cluster(count=4, settings={"offsets.topic.num.partitions": 1})
    create(cluster, "t", [1, 2, 3])
    first, second, third, fourth = cluster.nodes
    third.kill()
    cluster.wait("node 3 is fenced", lambda: state(cluster) == (1, [1, 2]))
    written = write(cluster, "t", records(0, 10))
    kill_at_once([first, second, fourth])
    damage_journal(first.folder, b"<record 9>", "body")
    start(first, third, fourth)
    # The second recovery finds no damage.
    first.kill()
    start(first)
    cluster.wait("node 2 is fenced", lambda: state(cluster) == (1, [1]))
    # Without signs of damage, the wait would end after 5 s.
    time.sleep(6)
    assert state(cluster) == (1, [1])
    start(second)
    assert read_to_end(cluster) == written


def test_a_follower_keeps_committed_records_until_their_loss_is_accepted(make_cluster):
    cluster = make_cluster()
    written = lose_the_leaders_tail(cluster, min_insync=1)[:100]
    written += write(cluster, "t", records(1_000, 1_010))
    second = cluster.node(2)
    start(second)
    cluster.wait("a refusal", lambda: "the leader lacks offsets 100 to 499" in second.log_text())
    assert state(cluster) == (1, [1]) and "is truncated" not in second.log_text()
    configure(cluster, "unclean.leader.election.enable", "true")
    cluster.wait_in_sync("t", 2)
    assert "committed records are lost" in second.log_text()
    assert read_to_end(cluster) == written


@pytest.mark.parametrize("damage", ["body", "header", "zeros"])
def test_a_single_node_says_that_it_drops_a_write_that_may_be_acknowledged(make_broker, damage):
    broker = make_broker(args=["--cores", "1"])
    write(broker, "t", records(0, 1))
    assert broker.stop() == 0
    broker.start()
    write(broker, "t", records(1, 2))
    broker.kill()
    journal = damage_journal(pathlib.Path(broker.data_dir), b"<record 1>", damage)
    broker.start()
    warnings = [line for line in broker.log_text().splitlines() if "acknowledged records are lost unless" in line]
    assert len(warnings) == 1 and journal.name in warnings[0], broker.log_text()


def test_a_replica_that_is_added_again_does_not_keep_a_deleted_key(make_cluster):
    cluster = make_cluster(settings={**PROMPT, "min.insync.replicas": 1})
    create(cluster, "t", [1, 3], **WHOLE_LOG, **{"cleanup.policy": "compact", "delete.retention.ms": "0"})
    written = write(cluster, "t", [(b"deleted", b"value"), (b"kept", b"value")])
    third = cluster.node(3)
    third.signal(signal.SIGTERM)
    assert third.process.wait(30) == 0
    cluster.reassign("t", {0: [1]})
    written += write(cluster, "t", [(b"deleted", None), (b"last", b"value")])
    expected = [written[1], written[3]]
    wait_for(cluster, "t", expected)
    # Nothing in the metadata that node 3 receives then shows that the log is compacted.
    configure(cluster, "cleanup.policy", "delete")
    cluster.reassign("t", {0: [3]})
    start(third)
    cluster.wait("node 3 leads alone", lambda: state(cluster) == (3, [3]))
    assert read_to_end(cluster) == expected
