"""End to end: kcat produces a corpus, the broker is killed halfway, and two members of a group read
everything back."""

import collections
import gzip
import hashlib
import os
import pathlib
import subprocess
import threading
import time

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from needs import need

CORPUS = pathlib.Path("/usr/share/dictd/gcide.dict.dz")  # Debian: dict-gcide
KEYS = 61
CHUNK = 5_000  # lines
# The program that `scripts/soak.sh arm64` has built.
ARM64 = os.environ.get("MILLRACE_TEST_ARM64")


def corpus_lines():
    # Lines are compared as bytes, since some are Latin-1.
    return gzip.open(CORPUS, "rb").read().split(b"\n")[:-1]


def feed(stdin, lines, killed):
    """Writes the lines to kcat, the last third only after the kill: kcat is then producing during
    the kill, however fast it is."""
    held = len(lines) * 2 // 3
    with stdin:
        for begin in range(0, len(lines), CHUNK):
            if begin >= held:
                killed.wait()
            chunk = enumerate(lines[begin:begin + CHUNK], begin)
            stdin.write(b"".join(b"%d\t%d:%s\n" % (number % KEYS, number, line) for number, line in chunk))


@pytest.mark.parametrize("runtime", ["auto", pytest.param("glommio", marks=pytest.mark.soak(only=True))])
def test_a_corpus_survives_a_kill_and_is_read_once_in_order_per_key(make_broker, runtime):
    run_main_job(make_broker(settings={"runtime": runtime}))


if ARM64:
    def test_arm64_continues_in_the_folder_of_a_killed_native_broker(make_broker, tmp_path):
        emulated = tmp_path / "millrace"
        emulated.write_text(f'#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu "{ARM64}" "$@"\n')
        emulated.chmod(0o755)
        broker = make_broker()
        broker.process_options["executable"] = emulated
        run_main_job(broker)


def run_main_job(broker):
    need(CORPUS, "kcat")
    lines = corpus_lines()
    assert len(lines) >= 1_000_000
    topic = "corpus"
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 8)])[topic].result(10)
    producer = subprocess.Popen(
        ["kcat", "-E", "-P", "-b", broker.bootstrap, "-t", topic, "-K", "\t", "-X", "acks=all",
         "-X", "enable.idempotence=true", "-X", "message.timeout.ms=120000", "-X", "reconnect.backoff.max.ms=200"],
        stdin=subprocess.PIPE, stderr=subprocess.PIPE,
    )
    killed = threading.Event()
    threading.Thread(target=feed, args=(producer.stdin, lines, killed), daemon=True).start()
    wait_for_records(broker, topic, len(lines) // 3)
    assert producer.poll() is None, producer.stderr.read()
    broker.kill()
    killed.set()
    killed_at = time.monotonic()
    broker.start()
    print(f"killed and serving again after {time.monotonic() - killed_at:.3f} s")
    errors = producer.stderr.read()
    producer.wait(timeout=180)
    assert producer.returncode == 0, errors
    assert b"Delivery failed" not in errors, errors

    assert records_in(broker, topic) == len(lines), "each line is in the log exactly once"
    expected = collections.defaultdict(list)
    for number, line in enumerate(lines):
        expected[b"%d" % (number % KEYS)].append(b"%d:%s" % (number, line))
    got = read_with_group(broker, topic, len(lines))
    for key, values in expected.items():
        assert got[key] == values, f"key {key!r}: {len(got[key])} of {len(values)}, or out of order"
    assert broker.stop() == 0


def test_batches_that_are_written_once_survive_kills(make_broker):
    # No group of a journal this small holds one: their segments get them, and the journal their headers.
    broker = make_broker(settings={"journal.bytes": 1 << 20})
    topic, count, values = "large", 1_500, {}
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 8)])[topic].result(10)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "linger.ms": 5, "batch.size": 200_000,
                         "reconnect.backoff.max.ms": 200, "queue.buffering.max.messages": 100})
    errors = []
    for number in range(count):
        values[number] = b"%d:" % number + hashlib.sha256(b"%d" % number).digest() * 2_000
        while True:
            try:
                producer.produce(topic, values[number], partition=number % 8, on_delivery=lambda error, _: error and errors.append(error))
                break
            except BufferError:
                producer.poll(0.05)
        if number % 400 == 399:
            broker.kill()
            broker.start()
    assert producer.flush(60) == 0 and not errors, errors
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "check"})
    consumer.assign([TopicPartition(topic, p, 0) for p in range(8)])
    got, until = collections.defaultdict(list), time.monotonic() + 60
    while sum(map(len, got.values())) < count and time.monotonic() < until:
        for message in consumer.consume(500, 0.5):
            assert message.error() is None, message.error()
            got[message.partition()].append(message.value())
    consumer.close()
    assert records_in(broker, topic) == count
    assert all(got[p] == [values[n] for n in range(p, count, 8)] for p in range(8)), {p: len(v) for p, v in got.items()}


def records_in(broker, topic):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "watch"})
    total = sum(consumer.get_watermark_offsets(TopicPartition(topic, p), timeout=10)[1] for p in range(8))
    consumer.close()
    return total


def wait_for_records(broker, topic, count):
    until = time.monotonic() + 120
    while (total := records_in(broker, topic)) < count:
        assert time.monotonic() < until, f"only {total} records arrived"
        time.sleep(0.02)


def read_with_group(broker, topic, count):
    got = collections.defaultdict(list)
    lock = threading.Lock()
    total = [0]
    members = [0, 0]
    until = time.monotonic() + 240

    def member(index):
        consumer = Consumer({
            "bootstrap.servers": broker.bootstrap, "group.id": "readers", "auto.offset.reset": "earliest",
            "session.timeout.ms": 10000, "enable.auto.commit": False,
        })
        consumer.subscribe([topic])
        while total[0] < count and time.monotonic() < until:
            messages = consumer.consume(5000, 0.3)
            with lock:
                for message in messages:
                    assert message.error() is None, message.error()
                    got[message.key()].append(message.value())
                total[0] += len(messages)
                members[index] += len(messages)
            if messages:
                consumer.commit(asynchronous=False)
        consumer.close()

    # Both members join before partitions are assigned.
    threads = [threading.Thread(target=member, args=(i,)) for i in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    # A rebalance between a read and its commit delivers records twice, in the same order.
    for key, values in got.items():
        seen = set()
        got[key] = [v for v in values if not (v in seen or seen.add(v))]
    assert all(members), f"both members read: {members}"
    return got
