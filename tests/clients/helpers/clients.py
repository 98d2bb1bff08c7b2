"""Topics, their settings and their records through librdkafka."""

import contextlib
import uuid

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigEntry, ConfigResource, NewTopic, OffsetSpec, ResourceType

FEW_COORDINATORS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 2}


def unique_name(prefix="t"):
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def new_topic(admin, partitions=1, **config):
    topic = unique_name()
    admin.create_topics([NewTopic(topic, partitions, config=config)])[topic].result(10)
    return topic


def create_topics(broker, *topics, **config):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for made in admin.create_topics([NewTopic(t, 1, config=config) for t in topics]).values():
        made.result(10)


def configured_topic(admin, **config):
    topic = f"t-{uuid.uuid4()}"
    config = {name.replace("_", "."): value for name, value in config.items()}
    admin.create_topics([NewTopic(topic, 1, 1, config=config)])[topic].result(10)
    return topic


def described(admin, topic):
    (entries,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
    return {name: entry.value for name, entry in entries.result(10).items()}


def change(admin, topic, name, value, operation):
    entry = ConfigEntry(name, value, incremental_operation=operation)
    resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource])[resource].result(10)


def earliest(admin, topic):
    asked = admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.earliest()})
    return next(iter(asked.values())).result(10).offset


def assert_serving(broker):
    failed = []
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("others", b"x", on_delivery=lambda e, m: e and failed.append(e))
    assert producer.flush(10) == 0 and not failed


def produce_to_node(node, topic, count, **settings):
    """Returns the errors of the records that were not acknowledged."""
    errors = []
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{node.port}", "log_level": 0, **settings})
    for _ in range(count):
        producer.produce(topic, b"x", partition=0, on_delivery=lambda error, _: error and errors.append(error))
    assert producer.flush(30) == 0
    return errors


def transactional(brokers, name, **conf):
    producer = Producer({"bootstrap.servers": brokers.bootstrap, "transactional.id": name, "transaction.timeout.ms": 300_000, **conf})
    producer.init_transactions(60)
    return producer


def read(broker, topic, count, seconds=10):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    found = consumer.consume(count, seconds)
    consumer.close()
    return [(m.value(), m.timestamp()) if not m.error() else m.error() for m in found]


@contextlib.contextmanager
def consumer(broker, topic, group, **conf):
    conf = {"bootstrap.servers": broker.bootstrap, "group.id": group, "auto.offset.reset": "earliest", **conf}
    consumer = Consumer({**conf, "heartbeat.interval.ms": 500, "session.timeout.ms": 6000})
    consumer.subscribe([topic])
    yield consumer
    consumer.close()
