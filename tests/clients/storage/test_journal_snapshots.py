"""`journal.dir`: one of the two folders of a killed broker is restored from a snapshot that its stamp does not reveal."""

import pathlib
import shutil
import signal
import subprocess

import pytest
from commands import start
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import suspend
from timing import wait

JOURNAL_BYTES = 4 << 20
# More than a group of this journal holds, so that it is written straight to its segment.
LARGE = bytes(600_000)


def command(broker, *arguments):
    process = start(broker, *map(str, arguments))
    _, error = process.communicate(timeout=90)
    assert process.returncode == 0, error


def write(broker, *values, topic="t"):
    producer, errors = Producer({"bootstrap.servers": broker.bootstrap}), []
    for value in values:
        producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(30) == 0
    assert errors == [None] * len(values)


def assert_has(broker, *values):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", 0, 0)])
    found = consumer.consume(len(values), 30)
    consumer.close()
    assert [message.value() for message in found] == list(values)


class Snapshot:
    """A copy of `folder`, which is the data folder or the journal folder of a running broker."""

    def __init__(self, process, folder):
        self.folder, self.other = folder, folder.with_name(folder.name + "-other")
        suspend(process)
        subprocess.run(["cp", "-a", folder, self.other], check=True)
        process.send_signal(signal.SIGCONT)

    def restore(self):
        # However long the test has taken, the snapshot is from the last interval of the stamps.
        shutil.copy(self.folder / "millrace.stamp", self.other)
        self.swap()

    def swap(self):
        aside = self.folder.rename(self.folder.with_name("aside"))
        self.other.rename(self.folder)
        aside.rename(self.other)


def wait_settled(data, journal, cores):
    def is_settled():
        tallies = [[int(number) for number in path.stem.split("-")] for path in journal.glob("journal/*.tally")]
        has_files = sum(files * size for _, _, files, size in tallies) == cores * JOURNAL_BYTES
        return has_files and len(list(data.glob("checkpoint/*.checkpoint"))) == cores + 1

    wait("all shards have their journal files and a checkpoint", is_settled)


@pytest.fixture
def broker(make_broker, tmp_path):
    """It has the record `first` in the journal of core 1."""
    (tmp_path / "journal").mkdir()
    settings = {"cores": 2, "journal.bytes": JOURNAL_BYTES, "journal.dir": tmp_path / "journal", "auto.core.rebalance.enable": "false"}
    broker = make_broker(settings=settings, data_dir=str(tmp_path / "data"))
    command(broker, "topic", "create", "t", "--partitions", 1)
    command(broker, "core", "move", "t-0", "--to", 1)
    write(broker, b"first")
    wait_settled(tmp_path / "data", tmp_path / "journal", 2)
    return broker


def move(broker):
    command(broker, "core", "move", "t-0", "--to", 0)
    return []


def restart(broker):
    broker.kill()
    broker.start()
    wait_settled(pathlib.Path(broker.data_dir), broker.settings["journal.dir"], 2)
    return []


def fill_journal(broker):
    values = [bytes(60_000)] * 100
    write(broker, *values)
    return values


def write_large(broker):
    write(broker, LARGE)
    return [LARGE]


@pytest.mark.parametrize(
    ("older", "change", "message"),
    [
        ("journal", move, "is older than the data folder"),
        ("journal", fill_journal, "is older than the data folder"),
        ("journal", restart, "is older than the data folder"),
        ("data", move, "the data folder is older"),
        ("data", write_large, "the data folder is older"),
        ("data", restart, "the data folder is older"),
        ("data", fill_journal, "If either was restored from a snapshot, use the current one"),
    ],
)
def test_a_snapshot_that_lacks_records_is_refused_and_the_current_folder_still_fits(broker, tmp_path, older, change, message):
    snapshot = Snapshot(broker.process, tmp_path / older)
    values = change(broker)
    write(broker, b"last")
    broker.kill()
    snapshot.restore()
    with pytest.raises(RuntimeError, match=message):
        broker.start()
    snapshot.swap()
    assert_has(broker.start(), b"first", *values, b"last")


def test_an_older_data_folder_is_completed_from_the_journal_whatever_a_deleted_topic_lacks(broker, tmp_path):
    snapshot = Snapshot(broker.process, tmp_path / "data")
    command(broker, "topic", "create", "gone", "--partitions", 1)
    write(broker, LARGE, LARGE, topic="gone")
    command(broker, "topic", "delete", "gone", "--yes")
    write(broker, b"last")
    broker.kill()
    snapshot.restore()
    assert_has(broker.start(), b"first", b"last")


def test_the_loss_of_what_an_older_journal_lacks_can_be_accepted(broker, tmp_path):
    snapshot = Snapshot(broker.process, tmp_path / "journal")
    write(broker, b"in its segment")
    move(broker)
    write(broker, b"lost")
    broker.kill()
    snapshot.restore()
    (tmp_path / "data/journal-is-lost").touch()
    write(broker.start(), b"last")
    assert "starting without the records that the older of the two folders lacks" in broker.log_text()
    broker.kill()
    assert_has(broker.start(), b"first", b"in its segment", b"last")


def test_consent_does_not_let_a_data_folder_use_the_journal_of_a_later_start(broker, tmp_path):
    snapshot = Snapshot(broker.process, tmp_path / "data")
    restart(broker)
    write(broker, b"last")
    broker.kill()
    snapshot.restore()
    (tmp_path / "data/journal-is-lost").touch()
    with pytest.raises(RuntimeError, match="cannot use that journal"):
        broker.start()
    snapshot.swap()
    assert_has(broker.start(), b"first", b"last")


def test_other_replicas_keep_the_records_that_the_older_journal_of_their_leader_lacks(make_cluster, tmp_path):
    cluster = make_cluster(settings={"journal.bytes": JOURNAL_BYTES}, start=False)
    for node in cluster.nodes:
        (tmp_path / str(node.number)).mkdir()
        node.settings = node.settings | {"journal.dir": tmp_path / str(node.number)}
    cluster.start_all()
    cluster.create("t", 1)
    write(cluster, b"first")
    leader = cluster.node(cluster.partitions("t")[0].leader)
    wait_settled(leader.folder, leader.settings["journal.dir"], 1)
    snapshot = Snapshot(leader.process, leader.settings["journal.dir"])
    write(cluster, b"second")
    for node in cluster.nodes:
        node.kill()
    snapshot.restore()
    cluster.start_all()
    write(cluster, b"third")
    cluster.wait_in_sync("t")
    assert_has(cluster, b"first", b"second", b"third")
