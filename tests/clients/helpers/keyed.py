"""Topics with keys, which librdkafka places as each family of clients does."""

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from timing import wait

# librdkafka's name for each partitioner of `consume --partitioner`.
PARTITIONERS = {"java": "murmur2_random", "rdkafka": "consistent_random", "sarama": "fnv1a_random"}


def is_led(admin, topic, partitions):
    found = admin.list_topics(timeout=30).topics.get(topic)
    return found and [partition.leader >= 0 for partition in found.partitions.values()] == [True] * partitions


def create(cluster, topic, partitions):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(topic, partitions, 1, config={"retention.ms": "-1"})])[topic].result(60)
    wait(f"{topic} has leaders", lambda: is_led(admin, topic, partitions))


def grow(cluster, topic, partitions):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_partitions([NewPartitions(topic, partitions)])[topic].result(60)
    wait(f"{topic} has leaders", lambda: is_led(admin, topic, partitions))


def write(cluster, topic, records, partitioner="java"):
    """Writes records, each given as the arguments of `produce`. Returns the partition of each key's last one."""
    settings = {"partitioner": PARTITIONERS[partitioner], "enable.idempotence": True}
    producer, reports = Producer({"bootstrap.servers": cluster.bootstrap, **settings}), []
    producer.list_topics(topic, timeout=30)
    for record in records:
        producer.produce(topic, **record, on_delivery=lambda error, message: reports.append((error, message)))
    assert producer.flush(60) == 0 and [error for error, _ in reports if error] == []
    return {message.key(): message.partition() for _, message in reports}


def orders(count, value):
    return [{"key": f"order-{number}", "value": f"{value} {number}"} for number in range(count)]


def avro_string(schema_id, text):
    """A short text as Confluent's serializer writes it."""
    return b"\0" + schema_id.to_bytes(4, "big") + bytes([2 * len(text)]) + text.encode()
