"""Raw Fetch responses: sizes and order that client libraries do not show."""

import struct
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from frames import answer, connect, request
from kafka_messages import decode_response, error_codes, served_apis
from raw_requests import fetch_partitions

FETCH = served_apis()[1]


@pytest.mark.parametrize("partitions", [2, 3, 4])
@pytest.mark.parametrize("step", [0, 1], ids=["as it is", "turned by the client"])
def test_partitions_with_a_backlog_take_turns(broker, partitions, step):
    """Both for clients that list partitions in a fixed order and for those that rotate their list,
    as librdkafka does."""
    topic = "turns-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, partitions)])[topic].result(10)
    # Small batches: with large ones the first batch of each core could exceed the size of a
    # response.
    producer = Producer({"bootstrap.servers": broker.bootstrap, "batch.size": 16_384})
    for n in range(2000 * partitions):
        producer.produce(topic, bytes(1000), partition=n % partitions)
    assert producer.flush(30) == 0
    gave = set()
    with connect(broker) as connection:
        # The order is random: each partition comes first in a quarter of the fetches. One run in
        # ten million fails by chance.
        sent = [time.monotonic()]
        for n in range(60):
            sent.append(time.monotonic())
            order = [(i + n * step) % partitions for i in range(partitions)]
            sizes = fetch_partitions(connection, topic, dict.fromkeys(order, 0))
            # fetch.max.bytes is 1 MiB, whatever the client asks for, unless the client is slow.
            may_be_slow = time.monotonic() - sent[-2] > 0.1
            assert 0 < sum(sizes.values()) <= (partitions if may_be_slow else 1) << 20, sizes
            gave |= {partition for partition, size in sizes.items() if size > 0}
    assert gave == set(range(partitions)), "a partition waits for another's backlog to end"


def test_a_batch_larger_than_what_is_taken_of_a_partition_comes_from_every_core(broker):
    """The first batch of a response may exceed all limits (KIP-74), on whichever core it is."""
    topic = "larger-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 8)])[topic].result(10)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for partition in range(8):
        producer.produce(topic, bytes(5000), partition=partition)
    assert producer.flush(30) == 0
    with connect(broker) as connection:
        for _ in range(4):
            for behind in range(8):
                offsets = {partition: int(partition != behind) for partition in range(8)}
                sizes = fetch_partitions(connection, topic, offsets, partition_bytes=512)
                assert [p for p, size in sizes.items() if size > 0] == [behind]


@pytest.mark.alone
def test_what_several_cores_have_together_is_enough(broker):
    """Each of the two partitions has less than min_bytes, together they have enough."""
    topic = "together-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 8)])[topic].result(10)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0})
    with connect(broker) as connection, ThreadPoolExecutor() as pool:
        begun = time.monotonic()
        answered = pool.submit(fetch_partitions, connection, topic, dict.fromkeys(range(8), 0), wait_ms=9_000, min_bytes=1_500)
        time.sleep(0.5)
        for partition in range(8):
            producer.produce(topic, bytes(200), partition=partition)
        assert producer.flush(10) == 0
        # Eight batches of 200 bytes and their headers.
        assert 1_500 <= sum(answered.result(20).values()) < 3_000
        assert time.monotonic() - begun < 6


@pytest.mark.alone
def test_a_topic_that_is_gone_does_not_end_the_wait_for_others(broker):
    """Else clients that go on asking for it, as franz-go does, would ask all the time
    (twmb/franz-go#523)."""
    topic = "idle-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 1)])[topic].result(10)
    partition = struct.pack(">iiqi", 1, 0, 0, 1 << 20)
    topics = b"".join(struct.pack(">h", len(name)) + name + partition for name in [b"gone", topic.encode()])
    body = struct.pack(">iiiibi", -1, 1_500, 1, 8 << 20, 0, 2) + topics

    def seconds(connection):
        begun = time.monotonic()
        connection.sendall(request(1, 4, body))
        told = decode_response(FETCH, 4, answer(connection)).Responses
        assert {one.Topic: error_codes(one) for one in told} == {"gone": {3}, topic: {0}}, "the missing one is told"
        return time.monotonic() - begun

    with connect(broker) as connection, ThreadPoolExecutor() as pool:
        assert seconds(connection) > 1.4
        waiting = pool.submit(seconds, connection)
        time.sleep(0.3)
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        producer.produce(topic, b"x")
        assert producer.flush(10) == 0
        assert waiting.result(10) < 1.4


def test_pages_of_partitions_go_on_behind_a_topic_that_was_deleted(broker):
    topic = "b-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 3)])[topic].result(10)
    compact = lambda name: bytes([len(name) + 1]) + name
    # DescribeTopicPartitions, with a cursor within "a".
    names = b"\3" + compact(b"a") + b"\0" + compact(topic.encode()) + b"\0"
    cursor = b"\1" + compact(b"a") + struct.pack(">i", 2) + b"\0"
    with connect(broker) as connection:
        connection.sendall(request(75, 0, b"\0" + names + struct.pack(">i", 10) + cursor + b"\0"))
        told = answer(connection)
    # After the name: topic id, whether it is internal, number of partitions plus one.
    _, described = told.split(topic.encode())
    assert described[17] == 4, described
