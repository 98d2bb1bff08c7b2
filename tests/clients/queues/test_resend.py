"""`group resend`, and what the commands say about the settings of a queue."""

import json
import re
import time

import pytest
from commands import millrace, run
from confluent_kafka import Producer
from conftest import Broker
from kafka.record import MemoryRecords
from letters import GROUP, Letters, reject_all
from share_offsets import SETTINGS
from share_requests import ACCEPT, REJECT
from transaction_requests import OK, unique

HEADERS = [("ce_type", b"order.created"), ("trace", b"1"), ("trace", b"2")]


@pytest.fixture(scope="module")
def broker():
    broker = Broker(settings=SETTINGS).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def client(broker):
    client = Letters(broker.bootstrap)
    yield client
    client.close()


def produce(broker, topic, values, headers=HEADERS, partition=0, ahead_s=0, key=b"k"):
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for value in values:
        producer.produce(topic, value, key, headers=headers, partition=partition, timestamp=int(1000 * (time.time() + ahead_s)))
    assert producer.flush(30) == 0


def stored(client, topic, partition=0):
    assert client.fetch(topic, partition) == OK
    batches = MemoryRecords(bytes(client.response.responses[0].partitions[0].records or b""))
    return [(r.key, r.value, r.headers) for batch in iter(batches.next_batch, None) for r in batch]


def resend(broker, group, *options, code=0):
    out, errors = millrace("group", "resend", group, "-b", broker.bootstrap, "--output", "json", *options, code=code)
    counts = json.loads(out)
    return {name: counts[name] for name in ("resent", "failed", "duplicates", "others") if counts[name]}, errors


def origin(topic, offset, group):
    named = {"topic": topic, "partition": 0, "offset": offset, "group": group}
    return [(f"__dlq.errors.{name}", str(value).encode()) for name, value in named.items()]


@pytest.mark.parametrize("copies", [True, False])
def test_each_failed_job_returns_once_and_unchanged(client, broker, copies):
    topic, letters = client.create(partitions=2), client.receiving()
    produce(broker, topic, [b"a", b"b", None], partition=1)
    worker = client.worker(topic, letters, copies, partition=1)
    assert worker.offsets() == [0, 1, 2]
    worker.settle({0: REJECT, 1: ACCEPT, 2: REJECT})
    client.wait_until_done(worker)
    assert resend(broker, worker.group, "--dry-run")[0] == {"resent": 2}
    assert len(stored(client, topic, 1)) == 3

    assert resend(broker, worker.group) == ({"resent": 2}, "")
    assert resend(broker, worker.group) == ({}, "")
    assert stored(client, topic, 1)[3:] == [(b"k", b"a", HEADERS), (b"k", None, HEADERS)]

    reject_all(worker, 2)
    other = client.create()
    assert resend(broker, worker.group, "--to", other)[0] == {"resent": 2}
    assert stored(client, other) == stored(client, topic, 1)[3:]


def test_letters_that_are_repeated_foreign_or_without_a_job_are_accounted_for(client, broker):
    topic, letters = client.create(), client.receiving()
    produce(broker, topic, [b"a", b"b"])
    worker = client.worker(topic, letters, copies=False)
    reject_all(worker, 2)
    client.delete(f"__dead_letters.{topic}")
    run(broker, "topic", "trim", topic, "--partition", "0", "--before", "1")
    run(broker, "config", "set", "topic", topic, "max.message.bytes=2000")
    produce(broker, letters, [b"c", b"c"], origin(topic, 7, worker.group))
    produce(broker, letters, [bytes(5_000)], origin(topic, 8, worker.group))
    produce(broker, letters, [b"d"], origin(topic, 0, "another"))
    produce(broker, letters, [b"no letter"])
    produce(broker, letters, [None], [*origin(topic, 0, worker.group), ("__dlq.errors.partition", b"9")])

    counts, errors = resend(broker, worker.group, code=1)
    assert counts == {"resent": 2, "failed": 3, "duplicates": 1, "others": 2}
    assert "no longer has the job" in errors and "reads no partition 9" in errors
    assert resend(broker, worker.group) == ({}, "")


def test_a_letter_for_a_topic_that_the_group_does_not_read_is_neither_sent_nor_passed(client, broker):
    topic, payroll, letters = client.create(), client.filled(1), client.receiving()
    worker = client.worker(topic, letters)
    for name, value in ((topic, b"skipped"), (topic, b"a"), (payroll, b"a raise"), (topic, b"b")):
        produce(broker, letters, [value], origin(name, 0, worker.group))
    run(broker, "group", "seek", f"{worker.group}.resend", "--topic", letters, "--to", "1")
    for _ in range(2):
        refusal = run(broker, "group", "resend", worker.group, code=1)
    assert f"is for topic {payroll}" in refusal
    run(broker, *re.search("`millrace (group seek .*?)`", refusal)[1].split())
    assert resend(broker, worker.group)[0] == {"resent": 1}
    assert [value for _, value, _ in stored(client, topic)] == [b"a", b"b"]
    assert len(stored(client, payroll)) == 1


@pytest.mark.parametrize(("oldest_ahead_s", "counts"), [(0, {"resent": 1}), (60, {"failed": 1})], ids=["a clock is ahead", "the topic is new"])
def test_a_record_that_is_younger_than_its_letter_is_sent_only_if_the_topic_is_older(client, broker, oldest_ahead_s, counts):
    topic, letters = client.create(), client.receiving()
    produce(broker, topic, [b"oldest"], ahead_s=oldest_ahead_s)
    produce(broker, topic, [b"job"], ahead_s=60)
    worker = client.worker(topic, letters, copies=False)
    assert worker.offsets() == [0, 1]
    worker.settle({0: ACCEPT, 1: REJECT})
    client.wait_until_done(worker)
    client.delete(f"__dead_letters.{topic}")
    assert resend(broker, worker.group, code=counts.get("failed", 0))[0] == counts


def test_a_kept_job_of_a_new_topic_is_not_taken_for_that_of_an_earlier_letter(client, broker):
    topic, letters = client.filled(1), client.receiving()
    worker = client.worker(topic, letters, copies=False)
    reject_all(worker, 1)
    run(broker, "topic", "trim", topic, "--partition", "0", "--before", "1")
    produce(broker, letters, [None], origin(topic, 0, worker.group), ahead_s=-60, key=None)
    run(broker, "group", "seek", f"{worker.group}.resend", "--topic", letters, "--to", "1")
    assert resend(broker, worker.group, code=1)[0] == {"failed": 1}


def test_a_letter_of_a_deleted_topic_does_not_hide_that_of_its_successor(client, broker):
    topic, letters = client.filled(1), client.receiving()
    produce(broker, letters, [None], origin(topic, 0, group := unique("group")), ahead_s=-7200, key=None)
    produce(broker, letters, [None, None], origin(topic, 0, group), key=None)
    client.configure(GROUP, group, {"errors.deadletterqueue.topic.name": letters})
    assert client.alter(group, {(topic, 0): 1}) == {(topic, 0): OK}
    assert resend(broker, group, code=1)[0] == {"failed": 1, "resent": 1, "duplicates": 1}


def test_a_job_that_fits_only_when_compressed_returns(client, broker):
    topic = client.create(partitions=1)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "zstd", "message.max.bytes": 6_000_000})
    producer.produce(topic, b"x" * 5_000_000)
    assert producer.flush(30) == 0
    worker = client.worker(topic, client.receiving())
    reject_all(worker, 1)
    assert resend(broker, worker.group)[0] == {"resent": 1}
    assert run(broker, "consume", topic) == 2 * ("x" * 5_000_000 + "\n")


def test_the_first_run_names_deleted_letters(client, broker):
    topic, letters = client.filled(2), client.receiving()
    worker = client.worker(topic, letters)
    reject_all(worker, 2)
    run(broker, "topic", "trim", letters, "--partition", "0", "--before", "1")
    counts, errors = resend(broker, worker.group)
    assert counts == {"resent": 1} and "has deleted records below offset 1" in errors


def test_a_group_without_letters_is_told_so(client, broker):
    worker = client.worker(client.filled(1), letters := client.receiving())
    assert "name a topic that workers read" in run(broker, "group", "resend", worker.group, "--to", letters, code=1)
    _, warning = millrace("config", "unset", "group", worker.group, "errors.deadletterqueue.topic.name", "-b", broker.bootstrap)
    assert f"no longer reads {letters}" in warning
    assert "has no dead letters" in run(broker, "group", "resend", worker.group)
    assert "nobody" in run(broker, "group", "resend", "nobody", code=1)


def test_settings_that_have_no_effect_are_named(client, broker):
    def warnings(group, setting):
        return millrace("config", "set", "group", group, setting, "-b", broker.bootstrap)[1]

    topic, readers, workers = client.filled(1), unique("readers"), unique("workers")
    run(broker, "group", "seek", readers, "--topic", topic, "--to", "beginning")
    assert "is no share group" in warnings(readers, "share.retry.backoff.ms=5s")
    assert warnings(workers, "share.retry.backoff.ms=5s") == ""
    run(broker, "group", "seek", workers, "--topic", topic, "--to", "beginning")
    assert client.offsets(workers) == {(topic, 0): (0, 1)}

    letters = unique("dlq.jobs")
    assert "does not exist yet" in warnings(workers, f"errors.deadletterqueue.topic.name={letters}")
    client.create(name=letters)
    assert "takes no dead letters" in warnings(workers, f"errors.deadletterqueue.topic.name={letters}")
    fit = f"errors.deadletterqueue.topic.name={client.receiving()}"
    assert f"no longer reads {letters}" in warnings(workers, fit)
    assert warnings(workers, fit) == ""
