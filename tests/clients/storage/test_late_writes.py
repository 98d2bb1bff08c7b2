"""Writes that the disk carries out after their process is gone, and operations that the kernel interrupts
or cuts short."""

import os
import pathlib
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import create_topics, read
from confluent_kafka import Producer
from conftest import BINARY, Broker
from disks import loop_mounts_can_be_made
from frames import connect
from frozen_folders import PREVIOUS, needs_previous
from mock_file import FSYNC, READ, WRITE, MockFile
from raw_requests import produce
from record_batches import batch, record
from timing import wait

pytestmark = pytest.mark.skipif(
    not (os.path.exists("/dev/fuse") and loop_mounts_can_be_made()), reason="needs root, FUSE and loop devices"
)

SETTINGS = {"journal.bytes": 16 << 20, "disk.free.bytes.min": 1 << 20, "cores": 1}
LATE = b"this write is late"
WAITING = "waiting for the disk to finish the writes of an earlier process"


@pytest.fixture
def slow(tmp_path):
    """A broker, not started yet, on ext4 on a disk that can hold back a write; and that disk."""
    image, mount = tmp_path / "image", tmp_path / "mount"
    image.touch()
    mount.mkdir()
    disk = MockFile(image, 256 << 20, is_async=True)
    # Without direct I/O the loop device would wait for the held write before it takes the next.
    device = subprocess.check_output(["losetup", "--find", "--show", "--direct-io=on", image], text=True).strip()
    broker = Broker(settings=SETTINGS, data_dir=str(mount / "data"))
    try:
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-E", "nodiscard", device], check=True)
        subprocess.run(["mount", device, mount], check=True)
        yield broker, disk
    finally:
        disk.release()
        broker.cleanup()
        subprocess.run(["umount", "--lazy", mount], check=False)
        subprocess.run(["losetup", "--detach", device], check=True)
        disk.close()


def send(broker, *values):
    with connect(broker) as connection:
        for value in values:
            assert produce(connection, b"t", (0, batch([record(0, value=value)]))) == [0]


def kill_during_journal_write(broker, disk):
    """Returns the values that the log has once the write has ended."""
    send(broker, b"old")
    disk.hold(LATE)
    with connect(broker) as connection:
        produce(connection, b"t", (0, batch([record(0, value=LATE)])), acks=0)
        assert disk.has_held.wait(30)
    broker.kill()
    return [b"old", LATE]


def kill_during_segment_write(broker, disk):
    # Long enough for the segment to be preallocated: a process cannot end during a write that extends a file.
    values = [LATE, bytes(300_000)]
    send(broker, *values)
    disk.hold(LATE)
    broker.process.send_signal(signal.SIGTERM)
    assert disk.has_held.wait(30)
    broker.kill()
    return values


@pytest.mark.parametrize("killed", ["this build", pytest.param("the previous release", marks=needs_previous)])
@pytest.mark.parametrize("kill, file", [(kill_during_journal_write, ".journal"), (kill_during_segment_write, ".segment")])
def test_a_start_waits_for_the_writes_of_a_killed_broker(slow, kill, file, killed):
    broker, disk = slow
    builds = [BINARY]
    if killed == "the previous release":
        # After a rollback. The previous release founds the cluster, at a feature level that it knows.
        builds = [PREVIOUS, BINARY, PREVIOUS]
    broker.process_options = {"executable": builds[0]}
    create_topics(broker.start(), "t")
    for build in builds[1:]:
        assert broker.stop() == 0
        broker.process_options = {"executable": build}
        broker.start()
    broker.process_options = {}
    values = kill(broker, disk)
    if killed == "the previous release":
        # Releases before feature level 3 leave no note of their start here, so the broker checks all files first.
        pathlib.Path(broker.data_dir, "LOCK").write_text("")
    with ThreadPoolExecutor() as pool:
        started = pool.submit(broker.start)
        try:
            wait("it waits or serves", lambda: started.done() or WAITING in broker.log_text(), timeout=30)
            assert not started.done(), "it serves while the write is in flight"
            assert file in next(line for line in broker.log_text().splitlines() if WAITING in line)
        finally:
            disk.release()
        started.result()
    new = [b"new %d" % n for n in range(6)]
    send(broker, *new)
    broker.kill()
    assert [value for value, _ in read(broker.start(), "t", len(values + new), 30)] == values + new


def test_log_commands_wait_for_the_writes_of_a_killed_broker(slow):
    broker, disk = slow
    create_topics(broker.start(), "t")
    values = kill_during_journal_write(broker, disk)
    command = [BINARY, "log", "dump", "t-0", "--data-dir", broker.data_dir]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as dump:
        try:
            assert WAITING in dump.stderr.readline()
        finally:
            disk.release()
        assert len(dump.stdout.readlines()) == len(values)
    assert dump.returncode == 0


def test_interrupted_and_short_operations_on_the_journal_are_completed(make_broker, tmp_path):
    folder = tmp_path / "data"
    broker = make_broker(settings=SETTINGS, data_dir=str(folder))
    create_topics(broker, "t")
    assert broker.stop() == 0
    path = folder / "journal" / "0000-0000.journal"
    content = path.read_bytes()
    journal = MockFile(path, len(content))
    journal.bytes[: len(content)] = content
    try:
        broker.start()
        journal.is_moody = True
        values = [bytes([n]) * 20_000 for n in range(20)]
        producer = Producer({"bootstrap.servers": broker.bootstrap, "batch.num.messages": 1, "retries": 0})
        errors = []
        for value in values:
            producer.produce("t", value, on_delivery=lambda error, _: error and errors.append(error.str()))
        assert producer.flush(60) == 0 and not errors, broker.log_text()
        broker.kill()
        assert [value for value, _ in read(broker.start(), "t", len(values), 30)] == values
        assert all(journal.faults[fault] for fault in (READ, WRITE, FSYNC, "short")), journal.faults
    finally:
        broker.kill()
        journal.close()
