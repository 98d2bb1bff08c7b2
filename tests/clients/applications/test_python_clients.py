"""librdkafka (confluent-kafka), kafka-python and aiokafka, used as in applications."""

import asyncio
import struct
import time
import uuid

import kafka.admin
import pytest
from clients import new_topic, unique_name
from confluent_kafka import (
    OFFSET_BEGINNING, Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic, OffsetSpec, ResourceType,
)
from frames import answer, connect, request, string
from record_batches import plain_batch


@pytest.fixture(scope="module")
def admin(broker):
    return AdminClient({"bootstrap.servers": broker.bootstrap})


def produce(broker, topic, values, partition=0, **config):
    failed = []
    producer = Producer({"bootstrap.servers": broker.bootstrap, **config})
    for value in values:
        producer.produce(topic, value, partition=partition, on_delivery=lambda e, m: e and failed.append(e))
        producer.poll(0)
    assert producer.flush(30) == 0
    return failed


def read(broker, topic, count, partition=0, offset=OFFSET_BEGINNING, timeout=20):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": unique_name("g"), "check.crcs": True})
    consumer.assign([TopicPartition(topic, partition, offset)])
    got, until = [], time.monotonic() + timeout
    while len(got) < count and time.monotonic() < until:
        for message in consumer.consume(count, 0.5):
            assert message.error() is None, message.error()
            got.append(message)
    consumer.close()
    return got


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
@pytest.mark.parametrize("idempotent", [False, True])
def test_every_codec_comes_back_as_sent(broker, admin, codec, idempotent):
    topic = new_topic(admin)
    values = [b"%d " % n * 50 for n in range(2000)]
    assert not produce(broker, topic, values, **{"compression.type": codec, "enable.idempotence": idempotent})
    assert [m.value() for m in read(broker, topic, len(values))] == values


@pytest.mark.parametrize("stored", ["gzip", "snappy", "lz4", "zstd", "uncompressed"])
def test_a_topic_can_store_with_its_own_codec(broker, admin, stored):
    topic = new_topic(admin, **{"compression.type": stored})
    values = [b"%d " % n * 50 for n in range(300)]
    assert not produce(broker, topic, values, **{"compression.type": "lz4"})
    assert [m.value() for m in read(broker, topic, len(values))] == values


@pytest.mark.parametrize("acks", [0, 1, -1])
def test_all_acks_append(broker, admin, acks):
    topic = new_topic(admin)
    assert not produce(broker, topic, [b"a", b"b"], acks=acks)
    assert [m.value() for m in read(broker, topic, 2)] == [b"a", b"b"]


def test_large_batches_go_straight_to_segments_and_come_back(broker, admin):
    topic = new_topic(admin)
    values = [bytes([n % 251]) * 300_000 for n in range(40)]
    small = [b"small %d" % n for n in range(40)]
    mixed = [v for pair in zip(values, small) for v in pair]
    assert not produce(broker, topic, mixed, **{"linger.ms": 0, "enable.idempotence": True})
    assert [m.value() for m in read(broker, topic, len(mixed))] == mixed


def test_a_fetch_in_the_middle_of_a_batch_begins_where_asked(broker, admin):
    topic = new_topic(admin)
    values = [b"%d" % n for n in range(100)]
    assert not produce(broker, topic, values, **{"linger.ms": 200})
    got = read(broker, topic, 40, offset=60)
    assert [m.offset() for m in got] == list(range(60, 100))


def test_offsets_by_time_are_exact(broker, admin):
    topic = new_topic(admin)
    base = int(time.time() * 1000) - 100_000
    for codec in ("none", "zstd"):
        producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 100, "compression.type": codec})
        for n in range(100):
            producer.produce(topic, b"x" * 100, timestamp=base + n * 10)
        producer.flush(10)
        base += 10_000
    base -= 20_000
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": unique_name("g")})
    for time_ms, expected in [(0, 0), (base + 1, 1), (base + 500, 50), (base + 991, 100), (base + 10_505, 151),
                              (base + 99_999, -1)]:
        found = consumer.offsets_for_times([TopicPartition(topic, 0, time_ms)], timeout=10)[0]
        assert found.offset == expected, time_ms - base
    consumer.close()
    result = admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.max_timestamp()})
    assert list(result.values())[0].result(10).offset == 199


def test_log_append_time_is_the_brokers(broker, admin):
    topic = new_topic(admin, **{"message.timestamp.type": "LogAppendTime"})
    before = int(time.time() * 1000)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce(topic, b"x", timestamp=1)
    producer.flush(10)
    kind, stamp = read(broker, topic, 1)[0].timestamp()
    assert kind == 2 and before - 1 <= stamp <= int(time.time() * 1000) + 1

    # A retry is not answered with a time of its own.
    sent = plain_batch(producer=(1 << 50, 0, 0))
    body = struct.pack(">hhii", -1, 1, 5000, 1) + string(topic.encode()) + struct.pack(">iii", 1, 0, len(sent)) + sent
    times = []
    with connect(broker) as connection:
        for _ in range(2):
            connection.sendall(request(0, 7, body))
            times.append(struct.unpack(">q", answer(connection)[-20:-12])[0])
    assert times[0] >= stamp and times[1] == -1, times


def test_message_size_and_timestamps_are_limited(broker, admin):
    topic = new_topic(admin, **{"max.message.bytes": "1000", "message.timestamp.after.max.ms": "1000"})
    assert produce(broker, topic, [b"x" * 2000])[0].name() == "MSG_SIZE_TOO_LARGE"
    failed = []
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce(topic, b"x", timestamp=int(time.time() * 1000) + 3_600_000, on_delivery=lambda e, m: failed.append(e))
    producer.flush(10)
    assert failed[0].name() == "INVALID_TIMESTAMP"


def test_all_topics_are_listed(broker, admin):
    topic = new_topic(admin, partitions=2)
    listed = admin.list_topics(timeout=10)
    assert len(listed.topics[topic].partitions) == 2 and listed.cluster_id
    assert topic in Consumer({"bootstrap.servers": broker.bootstrap, "group.id": unique_name("g")}).list_topics(timeout=10).topics


def test_topics_grow_are_described_and_deleted(broker, admin):
    topic = new_topic(admin, 2)
    admin.create_partitions([NewPartitions(topic, 5)])[topic].result(10)
    assert len(admin.list_topics(topic, timeout=10).topics[topic].partitions) == 5
    with pytest.raises(KafkaException, match="INVALID_PARTITIONS"):
        admin.create_partitions([NewPartitions(topic, 5)])[topic].result(10)
    assert not produce(broker, topic, [b"x"], partition=4)
    admin.delete_topics([topic])[topic].result(10)
    again = NewTopic(topic, 1)
    admin.create_topics([again])[topic].result(10)
    assert read(broker, topic, 1, timeout=1) == [], "a topic made again is empty"


@pytest.mark.parametrize("bad, error", [
    (dict(topic="a b", num_partitions=1), "TOPIC_EXCEPTION"),
    (dict(topic="x" * 250, num_partitions=1), "TOPIC_EXCEPTION"),
    (dict(topic="zero", num_partitions=0), "INVALID_PARTITIONS|must be"),
    (dict(topic="rf", num_partitions=1, replication_factor=3), "INVALID_REPLICATION_FACTOR"),
    (dict(topic="tiered", num_partitions=1, config={"remote.storage.enable": "true"}), "INVALID_CONFIG"),
    (dict(topic="unknown", num_partitions=1, config={"no.such": "1"}), "INVALID_CONFIG"),
])
def test_invalid_topics_are_refused(admin, bad, error):
    with pytest.raises((KafkaException, ValueError), match=error):
        admin.create_topics([NewTopic(**bad)])[bad["topic"]].result(10)


def test_validation_tells_the_settings_that_a_topic_would_have(broker):
    client = kafka.admin.KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    topic = kafka.admin.NewTopic(f"valid-{uuid.uuid4().hex[:8]}", 2, 1, topic_configs={"retention.ms": "777"})
    told = [client.create_topics([topic], validate_only=only)["topics"][0]["configs"] for only in (True, False)]
    client.close()
    assert told[0]["retention.ms"]["value"] == "777"
    assert told[0] == told[1]


def test_configs_are_altered_and_described(broker, admin):
    topic = new_topic(admin)
    entry = ConfigEntry("retention.ms", "12345", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(10)
    described = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)])
    configs = list(described.values())[0].result(10)
    assert configs["retention.ms"].value == "12345"
    assert configs["flush.messages"].value == "1", "durable by default"
    bad = ConfigEntry("retention.ms", "soon", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[bad])
    with pytest.raises(KafkaException, match="INVALID_CONFIG"):
        admin.incremental_alter_configs([resource])[resource].result(10)


def test_deleted_records_are_gone(broker, admin):
    topic = new_topic(admin)
    assert not produce(broker, topic, [b"%d" % n for n in range(50)])
    deleted = admin.delete_records([TopicPartition(topic, 0, 30)])
    assert list(deleted.values())[0].result(10).low_watermark == 30
    assert read(broker, topic, 20)[0].offset() == 30
    with pytest.raises(KafkaException, match="OFFSET_OUT_OF_RANGE"):
        list(admin.delete_records([TopicPartition(topic, 0, 51)]).values())[0].result(10)


def test_groups_rebalance_commit_and_are_deleted(broker, admin):
    topic, group = new_topic(admin, 4), unique_name("g")
    config = {"bootstrap.servers": broker.bootstrap, "group.id": group, "auto.offset.reset": "earliest",
              "session.timeout.ms": 6000, "enable.auto.commit": False}
    for p in range(4):
        assert not produce(broker, topic, [b"%d" % n for n in range(25)], partition=p)
    first, second = Consumer(config), Consumer(config)
    first.subscribe([topic])
    second.subscribe([topic])
    until = time.monotonic() + 20
    while len(first.assignment()) != 2 or len(second.assignment()) != 2:
        assert time.monotonic() < until, (first.assignment(), second.assignment())
        first.poll(0.1), second.poll(0.1)
    described = admin.describe_consumer_groups([group])[group].result(10)
    assert len(described.members) == 2
    second.close()
    while len(first.assignment()) != 4:
        assert time.monotonic() < until
        first.poll(0.1)
    first.commit(offsets=[TopicPartition(topic, 1, 17, metadata="note")], asynchronous=False)
    committed = first.committed([TopicPartition(topic, 1), TopicPartition(topic, 2)], timeout=10)
    assert [c.offset for c in committed] == [17, -1001] and committed[0].metadata == "note"
    with pytest.raises(KafkaException, match="NON_EMPTY_GROUP"):
        admin.delete_consumer_groups([group])[group].result(10)
    first.close()
    admin.delete_consumer_groups([group])[group].result(10)
    assert group not in {g.group_id for g in admin.list_consumer_groups().result(10).valid}


@pytest.mark.parametrize("strategy", ["range", "roundrobin", "cooperative-sticky"])
def test_static_members_keep_their_partitions_over_a_restart(broker, admin, strategy):
    topic = new_topic(admin, 2)
    config = {"bootstrap.servers": broker.bootstrap, "group.id": unique_name("g"), "session.timeout.ms": 10000,
              "partition.assignment.strategy": strategy, "group.instance.id": "one"}
    consumer = Consumer(config)
    consumer.subscribe([topic])
    until = time.monotonic() + 20
    while len(consumer.assignment()) != 2:
        assert time.monotonic() < until
        consumer.poll(0.1)
    consumer.close()
    consumer = Consumer(config)
    consumer.subscribe([topic])
    while len(consumer.assignment()) != 2:
        assert time.monotonic() < until
        consumer.poll(0.1)
    consumer.close()


def test_offsets_and_groups_survive_kill_and_restart(make_broker):
    broker = make_broker()
    # `none`: otherwise librdkafka 2.16 returns to the bootstrap address while the broker is down
    # (KIP-899). If metadata arrives before the answer to its FindCoordinator, it drops that
    # request, and the caller waits for a minute: in one of 30 restarts on a busy machine.
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "metadata.recovery.strategy": "none"})
    topic, group = new_topic(admin, 3), unique_name("g")
    assert not produce(broker, topic, [b"x"] * 100, **{"enable.idempotence": True})
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, 0, 42)], asynchronous=False)
    consumer.close()
    for stop in (broker.kill, broker.stop, broker.kill):
        stop()
        broker.start()
        listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(20)
        assert [(t.partition, t.offset) for t in listed.topic_partitions] == [(0, 42)]
        assert len(read(broker, topic, 100)) == 100


def test_kafka_python_and_aiokafka(broker, admin):
    import aiokafka
    import kafka

    topic = new_topic(admin, 2)
    producer = kafka.KafkaProducer(bootstrap_servers=broker.bootstrap, compression_type="gzip", linger_ms=5)
    futures = [producer.send(topic, b"%d" % n, key=b"k%d" % (n % 7)) for n in range(500)]
    assert len({(f.get(10).partition, f.get(10).offset) for f in futures}) == 500
    producer.close()

    async def consume():
        consumer = aiokafka.AIOKafkaConsumer(
            topic, bootstrap_servers=broker.bootstrap, group_id=unique_name("g"), auto_offset_reset="earliest")
        await consumer.start()
        got = [await asyncio.wait_for(consumer.getone(), 20) for _ in range(500)]
        await consumer.stop()
        return got

    assert sorted(int(m.value) for m in asyncio.run(consume())) == list(range(500))
