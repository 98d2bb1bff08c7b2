"""Data folders of released builds in frozen/: what freeze.py and the tests that open them share."""

import hashlib
import pathlib

from confluent_kafka import Consumer, KafkaError, TopicPartition

FROZEN = pathlib.Path(__file__).parent / "frozen"
# Beside the data folders in an archive: what the build that wrote them had acknowledged.
EXPECTED = "expected.json"

SETTINGS = {
    # Batches of more than a 16th of it go straight to their segments, as pending extents.
    "journal.bytes": 4 << 20,
    "offsets.topic.num.partitions": 2,
    # The groups have been empty since the folders were made.
    "offsets.retention.minutes": 2**31 - 1,
    # A partition that changes cores leaves the journal.
    "auto.core.rebalance.enable": "false",
}
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
PASSWORDS = {"admin": "password of admin", "alice": "password of alice", "bob": "password of bob"}


def digest(key, value, headers, timestamp):
    """Stands for a record, which may be large."""
    return hashlib.sha256(repr((key, value, headers or [], timestamp)).encode()).hexdigest()[:16]


def read(conf, names):
    """All records of partitions named TOPIC/NUMBER, as `{name: [[offset, digest], …]}`."""
    consumer = Consumer({**conf, "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True,
                         "check.crcs": True, "topic.metadata.refresh.interval.ms": 1_000})
    try:
        consumer.assign([partition(name, offset=-2) for name in names])
        found, unfinished = {name: [] for name in names}, set(names)
        while unfinished:
            message = consumer.poll(60)
            assert message is not None, f"no end of {sorted(unfinished)}"
            name = f"{message.topic()}/{message.partition()}"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unfinished.discard(name)
            else:
                record = digest(message.key(), message.value(), message.headers(), message.timestamp()[1])
                found[name].append([message.offset(), record])
        return found
    finally:
        consumer.close()


def partition(name, **fields):
    topic, number = name.split("/")
    return TopicPartition(topic, int(number), **fields)
