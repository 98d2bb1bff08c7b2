"""A rejected batch names each of its invalid records (KIP-467)."""

import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka.protocol.producer import ProduceRequest
from kafka.record.default_records import DefaultRecordBatchBuilder
from transaction_requests import ERRORS, Client, unique

DAY_MS = 24 * 3_600_000
NONE, GZIP = 0, 1


@pytest.fixture
def topic(broker):
    name, admin = unique("compacted"), AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(name, 2, config={"cleanup.policy": "compact"})])[name].result(30)
    return name


def batch(records, codec=NONE):
    """Each record is a key and a number of days in the future."""
    builder, now = DefaultRecordBatchBuilder(2, codec, False, -1, -1, -1, 1 << 30), int(time.time() * 1000)
    for offset, (key, days) in enumerate(records):
        builder.append(offset, now + days * DAY_MS, key, b"x" * 20, [])
    return bytes(builder.build())


def produce(broker, topic, *batches):
    """Sends one batch to each partition in one request, and returns the partitions' responses."""
    client, data = Client(broker.bootstrap), [{"index": n, "records": one} for n, one in enumerate(batches)]
    told = client.ask_any(ProduceRequest, 9, acks=-1, timeout_ms=30_000, topic_data=[{"name": topic, "partition_data": data}])
    client.close()
    return told.responses[0].partition_responses


def named(response):
    return [error.batch_index for error in response.record_errors]


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_librdkafka_blames_only_the_records_without_a_key(broker, topic, codec):
    keys, errors = [b"key", None, b""] * 150, []
    producer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": codec, "linger.ms": 60_000,
                         "batch.num.messages": len(keys)})
    producer.list_topics(topic, 30)
    for key in keys:
        producer.produce(topic, b"x" * 20, key, partition=0, on_delivery=lambda error, _: errors.append(error.name()))
    assert producer.flush(30) == 0
    assert errors == ["INVALID_RECORD" if key is None else "_INVALID_DIFFERENT_RECORD" for key in keys]


@pytest.mark.parametrize("codec", [NONE, GZIP])
def test_missing_keys_and_bad_timestamps_are_named_together(broker, topic, codec):
    mixed, both_flaws = [(None, 0), (b"key", 0), (b"key", 2), (None, 2)], [(b"key", 0), (None, 2)]
    first, second = produce(broker, topic, batch(mixed, codec), batch(both_flaws, codec))
    assert (ERRORS[first.error_code], named(first)) == ("INVALID_TIMESTAMP", [0, 2, 3])
    assert ["key" in error.batch_index_error_message for error in first.record_errors] == [True, False, True]
    assert (ERRORS[second.error_code], named(second)) == ("INVALID_RECORD", [1])


def test_a_response_names_a_limited_number_of_records_and_counts_all(broker, topic):
    first, second = produce(broker, topic, *[batch([(None, 0)] * 10_001)] * 2)
    assert (named(first), named(second)) == (list(range(10_000)), list(range(100)))
    assert "invalid records: 10001" in first.error_message and "invalid records: 10001" in second.error_message
