"""`durability=memory` with a stock client: a kill loses nothing, and a lost tmpfs is reported."""

import pathlib
import shutil
import signal
import tempfile
import time

import pytest
from commands import run, shown
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from timing import wait

# The feature bit of memory journals, and where a file's header has the bits (engine/src/format/layout.rs).
MEMORY_JOURNAL, FEATURES_AT = 4, 12


@pytest.fixture
def tmpfs():
    folder = pathlib.Path(tempfile.mkdtemp(dir="/dev/shm"))
    yield folder
    shutil.rmtree(folder)


def produce_and_kill(broker, tmpfs, tag):
    """Kills the broker right after an acknowledgement. Returns the acknowledged values by offset."""
    acknowledged = {}

    def note(error, message):
        assert error is None
        acknowledged[message.offset()] = message.value()

    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0, "enable.idempotence": True})

    def produce(value):
        producer.produce("ticks", value, on_delivery=note)
        assert producer.flush(60) == 0
        return value

    wait("the memory journal is in use", lambda: any(produce(b"probe") in f.read_bytes() for f in tmpfs.iterdir()))
    for n in range(200):
        produce(f"{tag}-{n}".encode())
    broker.kill()
    return acknowledged


def read(broker):
    """Values and leader epochs by offset."""
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False})
    _, end = consumer.get_watermark_offsets(TopicPartition("ticks", 0), 60)
    consumer.assign([TopicPartition("ticks", 0, 0)])
    messages = consumer.consume(end, 60) if end else []
    consumer.close()
    assert [m.offset() for m in messages] == list(range(end))
    return {m.offset(): m.value() for m in messages}, [m.leader_epoch() for m in messages]


def test_a_kill_loses_nothing_and_a_lost_tmpfs_is_reported(make_broker, tmpfs):
    broker = make_broker(settings={"cores": 1, "memory.journal.dir": tmpfs})
    run(broker, "topic", "create", "ticks", "--partitions", 1, "--config", "durability=memory")
    assert shown(broker, "topic", "describe", "ticks")["durability"]["level"] == "memory"
    assert "durability memory: acknowledged once in shared memory" in run(broker, "topic", "describe", "ticks")
    acknowledged = {}
    for tag in "abc":
        acknowledged |= produce_and_kill(broker, tmpfs, tag)
        (file,) = tmpfs.iterdir()
        assert file.stat().st_mode & 0o777 == 0o600 and f"{tag}-199".encode() in file.read_bytes()
        # Builds without memory journals refuse a folder with this bit, instead of losing the staged records.
        journal = min(pathlib.Path(broker.data_dir, "journal").rglob("*.journal"))
        assert journal.read_bytes()[FEATURES_AT] & MEMORY_JOURNAL
        assert read(broker.start())[0] == acknowledged
    assert "memory journal is lost" not in broker.log_text()

    acknowledged |= produce_and_kill(broker, tmpfs, "d")
    (file,) = tmpfs.iterdir()
    file.unlink()
    left, _ = read(broker.start())
    assert "memory journal is lost" in broker.log_text()
    assert len(left) >= 600 and left.items() <= acknowledged.items()
    run(broker, "produce", "ticks", input="again\n")
    values, epochs = read(broker)
    assert values == {**left, len(left): b"again"} and epochs[-1] > epochs[-2]

    assert broker.stop() == 0
    assert not list(tmpfs.iterdir()) and not list(pathlib.Path(broker.data_dir, "journal").glob("*.memory"))


def test_without_a_tmpfs_records_wait_for_their_writes(make_broker, tmpfs):
    broker = make_broker(settings={"cores": 1, "memory.journal.dir": tmpfs / "missing"})
    assert "must be one of: flushed, written, memory" in run(broker, "topic", "create", "ticks", "--config", "durability=none", code=1)
    run(broker, "topic", "create", "ticks", "--partitions", 1, "--config", "durability=memory")
    wait("the warning", lambda: "there is no usable memory journal" in broker.log_text())
    run(broker, "produce", "ticks", input="kept\n")
    broker.kill()
    assert read(broker.start())[0] == {0: b"kept"}
    assert "memory journal is lost" not in broker.log_text()


def test_a_leader_that_has_lost_its_tmpfs_copies_the_records_from_another_replica(make_cluster, tmpfs):
    cluster = make_cluster(start=False, settings={"broker.session.timeout.ms": 10_000})
    for node in cluster.nodes:
        (tmpfs / str(node.number)).mkdir()
        node.settings = {**node.settings, "memory.journal.dir": tmpfs / str(node.number)}
    cluster.start_all()
    # Node 1 also leads the quorum. Its successor will fence the follower, which starts later.
    admin, (leader, follower, _) = cluster.admin(), cluster.nodes
    topic = NewTopic("ticks", 1, replica_assignment=[[1, 2]], config={"durability": "memory"})
    admin.create_topics([topic])["ticks"].result(20)
    ring, acknowledged = tmpfs / "1", {}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 0})

    def note(error, message):
        assert error is None
        acknowledged[message.offset()] = message.value()
        if message.value() == b"last":
            # Before the leader writes it, and both at once, so that no quorum is left to change the ISR.
            for node in (leader, follower):
                node.signal(signal.SIGSTOP)

    def produce(value):
        producer.produce("ticks", value, on_delivery=note)
        assert producer.flush(60) == 0
        return value

    wait("the memory journal is in use", lambda: any(produce(b"probe") in f.read_bytes() for f in ring.iterdir()))
    time.sleep(0.1)
    produce(b"last")
    for node in (leader, follower):
        node.kill()
        node.is_paused = False
    (file,) = ring.iterdir()
    file.unlink()

    # The leader registers first, and would lead again if it did not report its loss.
    leader.launch()
    time.sleep(2)
    follower.launch()
    for node in (leader, follower):
        node.wait_ready()
    cluster.wait_in_sync("ticks", 2)
    assert "memory journal is lost" in leader.log_text()
    assert read(cluster)[0] == acknowledged, cluster.logs()
