"""What the tests of compaction share: writing keyed records, and what must be left of them."""

import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

# The cleaner looks often, and takes every closed segment.
PROMPT = {"log.cleaner.backoff.ms": 50, "log.cleaner.min.cleanable.ratio": 0, "auto.core.rebalance.enable": "false"}
# Closes the active segment of a quiet partition too, so that every record is cleaned.
WHOLE_LOG = {"segment.bytes": 16384, "max.compaction.lag.ms": 200}


def write(served, topic, records, **conf):
    """Writes (key, value) pairs to partition 0, ten in a batch. Returns (offset, key, value) of each."""
    producer = Producer({"bootstrap.servers": served.bootstrap, "enable.idempotence": True, "batch.num.messages": 10,
                         "log_level": 0, **conf})
    outcomes = []
    for key, value in records:
        producer.produce(topic, value, key, partition=0, on_delivery=lambda error, m: outcomes.append(error or m.offset()))
    assert producer.flush(60) == 0 and all(isinstance(outcome, int) for outcome in outcomes), outcomes
    return [(offset, *record) for offset, record in zip(outcomes, records, strict=True)]


def versions(count, keys=7, first=0):
    """`count` records of about 200 bytes that replace each other."""
    return [(b"key-%d" % (n % keys), b"%08d" % n * 25) for n in range(first, first + count)]


def read(served, topic, **conf):
    """(offset, key, value) of all records of partition 0."""
    consumer = Consumer({"bootstrap.servers": served.bootstrap, "group.id": "reader", "enable.auto.commit": False,
                         "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 10, "log_level": 0,
                         "topic.metadata.refresh.interval.ms": 1_000, **conf})
    try:
        consumer.assign([TopicPartition(topic, 0, -2)])
        found = []
        while True:
            message = consumer.poll(60)
            assert message is not None, f"no end after {found[-1:]}"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                return found
            found.append((message.offset(), message.key(), message.value()))
    finally:
        consumer.close()


def latest(written, tombstones=True):
    """What compaction leaves: the last record of each key, and all records without a key."""
    last = {key: offset for offset, key, _ in written}
    kept = [record for record in written if record[1] is None or last[record[1]] == record[0]]
    return [record for record in kept if tombstones or record[2] is not None]


def wait_for(served, topic, expected, timeout=40, **conf):
    """Waits until the log holds exactly these records. None of them may be missing meanwhile."""
    until = time.monotonic() + timeout
    while (found := read(served, topic, **conf)) != expected:
        assert set(expected) <= set(found), f"lost: {[record[:2] for record in set(expected) - set(found)]}"
        assert time.monotonic() < until, f"not removed: {[record[:2] for record in found if record not in expected][:10]}"
        time.sleep(0.2)
