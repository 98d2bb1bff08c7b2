"""One broker with a failing disk, a log that nobody reads, or too few file descriptors."""

import os
import pathlib
import re
import resource
import socket
import subprocess

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import BINARY, clean_environment, fail_writes_beyond


def write(broker, count, size=0, timeout_ms=10_000):
    """Produces values; returns the acknowledged ones in order, and the errors of the others."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "message.timeout.ms": timeout_ms})
    acked, failed = [], set()
    for number in range(count):
        value = str(number).zfill(size).encode()
        producer.produce("t", value, partition=0, on_delivery=lambda e, m: failed.add(e.name()) if e else acked.append(m.value()))
        producer.poll(0)
    assert producer.flush(30) == 0
    return acked, failed


def read(broker, count):
    # Without a disk no commit succeeds, and `close` would wait 45 s for an automatic one.
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition("t", 0, 0)])
    found = consumer.consume(count, 20)
    consumer.close()
    return [m.value() for m in found if not m.error()]


def write_and_read(broker, count=1000):
    acked, failed = write(broker, count)
    assert len(acked) == count and not failed
    assert read(broker, count) == acked


# Position 4096: the journal fails. 5 MiB: only the segment does.
@pytest.mark.parametrize("position", [4096, 5 << 20])
def test_a_disk_that_fails_takes_nothing_that_was_acknowledged(make_broker, position):
    broker = make_broker(settings={"memory": "64MiB"})
    acked, failed = write(broker, 10_000, size=200)
    assert len(acked) == 10_000 and not failed
    fail_writes_beyond(broker.process, position)
    more, failed = write(broker, 10_000, size=2_000, timeout_ms=4_000)
    assert failed == {"_MSG_TIMED_OUT"}, "what is not on the disk is not acknowledged"
    acked += more
    assert read(broker, len(acked)) == acked, "what is there can be read"
    broker.kill()
    broker.start()
    assert read(broker, len(acked)) == acked
    after, failed = write(broker, 100)
    assert len(after) == 100 and not failed


def test_a_full_disk_behind_standard_error_is_not_the_brokers_end(make_broker):
    with open("/dev/full", "w") as full:
        broker = make_broker(stderr=full)
    write_and_read(broker)
    assert broker.stop() == 0


def test_a_log_that_nobody_reads_stops_nothing(make_broker):
    reads, writes = os.pipe()
    try:
        broker = make_broker(stderr=writes, env={**clean_environment(), "MILLRACE_LOGGING_LEVEL": "trace"})
        os.set_blocking(writes, False)
        with pytest.raises(BlockingIOError):
            for _ in range(1000):
                os.write(writes, b"x" * 4096)
        os.set_blocking(writes, True)
        write_and_read(broker)
        assert broker.stop() == 0
    finally:
        os.close(reads)
        os.close(writes)


def cores_of_shards(broker):
    """The cores that the kernel allows the threads of the first shard."""
    found = set()
    for thread in pathlib.Path(f"/proc/{broker.pid}/task").iterdir():
        if (thread / "comm").read_text().startswith("shard-0"):
            found.add(re.search(r"Cpus_allowed_list:\s*(\S+)", (thread / "status").read_text())[1])
    return found


def test_shards_stay_on_their_cores_or_not(make_broker):
    everywhere = re.search(r"Cpus_allowed_list:\s*(\S+)", pathlib.Path("/proc/self/status").read_text())[1]
    own = str(min(os.sched_getaffinity(0)))
    assert own in cores_of_shards(make_broker(settings={"shard.placement": "pinned", "cores": "1"}))
    floating = cores_of_shards(make_broker(settings={"shard.placement": "floating", "cores": "1"}))
    assert everywhere in floating and (own not in floating or own == everywhere)


def test_connections_do_not_take_the_files_of_logs(make_broker):
    few = (1024, 1024)
    broker = make_broker(settings={"memory": "64MiB"}, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, few))
    producer = Producer({"bootstrap.servers": broker.bootstrap, "message.timeout.ms": 30_000})
    producer.produce("t0", b"connected")
    assert producer.flush(10) == 0
    storm = [socket.create_connection(("127.0.0.1", broker.port)) for _ in range(1100)]
    try:
        # Enough records for write-back to open segments, of new topics as well.
        acked, failed = [], set()
        for number in range(20_000):
            producer.produce(f"t{number % 20}", bytes(2_000), on_delivery=lambda e, m: failed.add(str(e)) if e else acked.append(m))
            producer.poll(0)
        assert producer.flush(40) == 0
        assert not failed and len(acked) == 20_000
        assert "offline" not in broker.log_text()
    finally:
        for connection in storm:
            connection.close()
    acked, failed = write(broker, 100)
    assert len(acked) == 100 and not failed


def test_a_command_whose_answer_is_not_wanted_or_cannot_be_kept():
    wanted = subprocess.run(f"{BINARY} settings | head -1", shell=True, capture_output=True, text=True)
    assert wanted.stdout == "# broker settings\n" and not wanted.stderr
    with open("/dev/full", "w") as full:
        kept = subprocess.run([BINARY, "settings"], stdout=full, stderr=subprocess.PIPE, text=True)
    assert kept.returncode == 1 and kept.stderr == "millrace: cannot print: No space left on device (os error 28)\n"
