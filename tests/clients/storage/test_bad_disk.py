"""One disk loses records, and its node remembers over restarts that it may have."""

import contextlib
import json
import pathlib
import shutil
import signal
import time

import pytest
from commands import millrace
from compacted import read, write
from confluent_kafka import Consumer, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic


def records(first, end):
    return [(None, (b"<record %d>" % n).ljust(200, b".")) for n in range(first, end)]


def create(cluster, topic, replicas):
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas])])[topic].result(20)
    cluster.wait_in_sync(topic, len(replicas))


def state(cluster, topic="t"):
    partition = cluster.partitions(topic)[0]
    return partition.leader, sorted(partition.isrs)


def read_to_end(cluster):
    """All records, once the leader knows its high watermark. Before that, a fetch may end early."""

    def knows_end():
        # This call of librdkafka does not ask again for the leader of a partition that was offline.
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "end", "log_level": 0})
        with contextlib.closing(consumer), contextlib.suppress(KafkaException):
            return consumer.get_watermark_offsets(TopicPartition("t", 0), timeout=2)

    cluster.wait("the leader knows the end", knows_end, timeout=60)
    return read(cluster, "t")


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


def lose_the_leaders_tail(cluster):
    """Nodes 1 and 2 have a partition, and all nodes die. Node 1 returns with 100 of 500 records, before node 2."""
    create(cluster, "t", [1, 2])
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
    cluster.wait("node 1 waits for node 2", lambda: state(cluster) == (-1, [1]))
    return written


def status(cluster):
    return json.loads(cluster.command("status", "--output", "json"))


def test_a_leader_waits_for_the_only_replica_that_can_confirm_its_log(make_cluster):
    cluster = make_cluster()
    written = lose_the_leaders_tail(cluster)
    first = cluster.node(1)
    cluster.wait("a warning", lambda: "only once it has compared its log" in first.log_text())
    assert [one["waits_for"] for one in status(cluster)["degraded"] if one["topic"] == "t"] == [[2]]
    assert "offline: t-0, until another replica confirms its leader's log: start node 2" in cluster.command("status")
    # An orderly stop in between does not make the log trustworthy.
    first.signal(signal.SIGTERM)
    assert first.process.wait(30) == 0
    start(first)
    cluster.wait("a warning", lambda: first.log_text().count("only once it has compared its log") > 1)
    start(cluster.node(2))
    assert read_to_end(cluster) == written


def set_aside(cluster, *arguments, code=0):
    return millrace("set-aside", *arguments, "--bootstrap", cluster.bootstrap, code=code)[0]


def drop_an_acknowledged_write(cluster):
    """Nodes 1 and 2 acknowledge records. Node 1 returns without them, beside node 3, which never had them."""
    create(cluster, "t", [1, 2, 3])
    first, second, third, *others = cluster.nodes
    third.kill()
    cluster.wait("node 3 is fenced", lambda: state(cluster) == (1, [1, 2]))
    written = write(cluster, "t", records(0, 10))
    kill_at_once([first, second, *others])
    damage_journal(first.folder, b"<record 9>", "body")
    start(first, third, *others)
    return written


@pytest.mark.soak(only=True)
def test_a_leader_that_must_have_proof_is_not_confirmed_by_a_replica_that_lags(make_cluster):
    cluster = make_cluster(count=5, settings={"offsets.topic.num.partitions": 1})
    # The other voters would wait for node 2, too.
    cluster.node(1).settings = {**cluster.node(1).settings, "unproven.leader.election.enable": "false"}
    written = drop_an_acknowledged_write(cluster)
    # The second recovery finds no damage.
    cluster.node(1).kill()
    start(cluster.node(1))
    cluster.wait("node 1 waits for node 2", lambda: state(cluster) == (-1, [1]))
    # By default the wait would end after 5 s.
    time.sleep(6)
    assert state(cluster) == (-1, [1])
    start(cluster.node(2))
    assert read_to_end(cluster) == written


@pytest.mark.parametrize("cores", [pytest.param(1, marks=pytest.mark.soak(only=True)), 2])
def test_records_that_a_leader_has_lost_are_set_aside_reported_exported_and_dismissed(make_cluster, tmp_path, cores):
    cluster = make_cluster(count=4, cores=cores, settings={"offsets.topic.num.partitions": 1})
    drop_an_acknowledged_write(cluster)
    cluster.wait("two replicas go on", lambda: state(cluster) == (1, [1, 3]))
    end, second = len(read_to_end(cluster)), cluster.node(2)
    write(cluster, "t", records(100, 101))
    start(second)
    cluster.wait_in_sync("t")

    (of_node,) = status(cluster)["set_aside"]
    (entry,) = of_node["entries"]
    assert (of_node["node"], entry["topic"], entry["first_offset"], entry["last_offset"]) == (2, "t", end, 9)
    shown, _ = millrace("cluster", "status", "--bootstrap", cluster.bootstrap, code=3)
    assert f"set aside on node 2: offsets {end}-9 of t-0, in {entry['path']}" in shown.decode()

    second.signal(signal.SIGTERM)
    assert second.process.wait(30) == 0
    millrace("log", "export", "--data-dir", second.folder, "--to", tmp_path / "saved")
    (saved,) = (tmp_path / "saved/set-aside/t").glob("*/*.log")
    assert all(value in saved.read_bytes() for _, value in records(end, 10))
    start(second)
    assert status(cluster)["set_aside"] == [of_node]
    assert json.loads(set_aside(cluster, "list", "--output", "json")) == [{"node": 2, **entry}]
    lines = [json.loads(line) for line in set_aside(cluster, "show", "2", entry["path"]).splitlines()]
    assert [(line["offset"], line["value"].encode()) for line in lines] == list(enumerate((value for _, value in records(end, 10)), end))
    set_aside(cluster, "dismiss", "2", entry["path"], "typo", code=1)
    assert status(cluster)["set_aside"] == [of_node]
    set_aside(cluster, "dismiss", "2", entry["path"])
    assert status(cluster)["set_aside"] == []


@pytest.mark.alone
def test_a_topic_that_the_quorum_has_lost_is_set_aside_and_exported(make_cluster, tmp_path):
    cluster = make_cluster()
    create(cluster, "t", [1, 2, 3])
    first, second, third = cluster.nodes
    third.kill()
    cluster.wait("node 3 is fenced", lambda: state(cluster)[1] == [1, 2])
    restore = snapshot(first)
    # No change follows, not even one of producer ids. Node 2 would log the commit with it, and stop later.
    create(cluster, "lost", [1, 2])
    written = write(cluster, "lost", records(0, 10), **{"enable.idempotence": False, "acks": "all"})
    kill_at_once([first, second])
    restore()
    start(first, third)
    start(second)
    (of_node,) = status(cluster)["set_aside"]
    assert sorted(pathlib.Path(entry["path"]).suffix for entry in of_node["entries"]) == [".replica", ".txt"]

    second.signal(signal.SIGTERM)
    assert second.process.wait(30) == 0
    millrace("log", "export", "--data-dir", second.folder, "--to", tmp_path / "saved")
    (changes,) = (tmp_path / "saved/set-aside/__cluster_metadata").glob("*/changes.txt")
    assert 'create topic "lost"' in changes.read_text()
    (saved,) = (tmp_path / "saved/set-aside").glob("*/*/*.log")
    assert len(written) == 10 and all(value in saved.read_bytes() for _, value in records(0, 10))

    start(second)
    replica, text = sorted((entry["path"] for entry in of_node["entries"]), key=lambda path: path.endswith(".txt"))
    assert set_aside(cluster, "show", "2", text) == changes.read_bytes()
    set_aside(cluster, "show", "2", replica, "--to", tmp_path / "copy")
    millrace("log", "export", "--data-dir", tmp_path / "copy", "--to", tmp_path / "exported")
    assert [path.read_bytes() for path in (tmp_path / "exported").glob("set-aside/*/*/*.log")] == [saved.read_bytes()]
    set_aside(cluster, "dismiss", "2", "--all")
    assert status(cluster)["set_aside"] == []


@pytest.mark.parametrize("damage", ["body", "header", "zeros"])
def test_a_single_node_says_that_it_drops_a_write_that_may_be_acknowledged(make_broker, damage):
    broker = make_broker(args=["--cores", "1"])
    write(broker, "t", records(0, 1))
    assert broker.stop() == 0
    broker.start()
    write(broker, "t", records(1, 2))
    broker.kill()
    journal = damage_journal(pathlib.Path(broker.data_dir), b"<record 1>", damage)
    if damage == "zeros":
        (tally,) = journal.parent.glob("*.tally")
        with pytest.raises(RuntimeError, match=f"(?s){journal.name}.*{tally.name}"):
            broker.start()
        printed, errors = millrace("log", "verify", "--data-dir", broker.data_dir, code=3)
        assert tally.name in printed.decode() + errors
        tally.unlink()
    broker.start()
    warnings = [line for line in broker.log_text().splitlines() if "acknowledged records are lost unless" in line]
    assert len(warnings) == 1 and journal.name in warnings[0], broker.log_text()
