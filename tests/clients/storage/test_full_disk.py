"""A full disk: the broker starts, and topics can be deleted, with their committed offsets."""

import shutil

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from disks import KEPT_FREE, fill, loop_mounts_can_be_made
from timing import wait

pytestmark = pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root and loop devices")


def produce(bootstrap, topic, megabytes, seconds=3):
    """Returns how many records were not written within `seconds`."""
    producer = Producer({"bootstrap.servers": bootstrap, "message.timeout.ms": 1_000 * seconds, "log_level": 0, "linger.ms": 0})
    failed = []
    for _ in range(megabytes):
        producer.produce(topic, bytes(1_000_000 - 200), on_delivery=lambda error, _: failed.append(error) if error else None)
        producer.poll(0)
    assert producer.flush(seconds + 30) == 0
    return len(failed)


def commit(bootstrap, offset, topic="a"):
    """Commits an offset, unless it is `None`, and returns what is committed then."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "g", "log_level": 0})
    try:
        if offset is not None:
            consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
        (found,) = consumer.committed([TopicPartition(topic, 0)], 10)
        return found.offset
    finally:
        consumer.close()


def test_a_broker_starts_on_a_full_disk_and_topics_are_deleted_to_free_it(small_disk, make_broker):
    settings = {"cores": "1", "journal.bytes": "33554432", "disk.free.bytes.min": str(KEPT_FREE)}
    broker = make_broker(data_dir=str(small_disk / "data"), settings=settings, args=["--memory", "256MiB"])
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 0})
    for created in admin.create_topics([NewTopic(t, 1, 1, config={"segment.bytes": "16000000"}) for t in "ab"]).values():
        created.result(10)
    assert produce(broker.bootstrap, "a", 50, seconds=60) == 0
    assert commit(broker.bootstrap, 5) == 5
    # A stop empties the journal, whose records would otherwise take the space that is left.
    assert broker.stop() == 0, broker.log_text()
    broker.start()
    assert commit(broker.bootstrap, None) == 5

    fill(small_disk, leave=KEPT_FREE // 2)
    assert produce(broker.bootstrap, "b", 1) == 1, "clients' records leave some room"
    assert commit(broker.bootstrap, 7) == 7, "which is for what the broker itself notes"
    fill(small_disk)
    with pytest.raises(KafkaException) as refused:
        commit(broker.bootstrap, 9)
    assert refused.value.args[0].code() != KafkaError.KAFKA_STORAGE_ERROR, "on which Java consumers give up"

    # Whether it is stopped or killed, it starts again.
    assert broker.stop() == 0, broker.log_text()
    fill(small_disk)
    broker.start()
    # A start on a full disk takes its room from the journal's spare files, which the broker then makes again.
    journal = small_disk / "data/journal"
    wait("a spare file is back", lambda: sum(file.stat().st_size == 4 << 20 for file in journal.glob("*.journal")) > 1)
    broker.kill()
    fill(small_disk)
    broker.start()
    assert shutil.disk_usage(small_disk).free < KEPT_FREE
    admin.delete_topics(["a"])["a"].result(20)
    for _ in range(30):
        if produce(broker.bootstrap, "b", 1) == 0:
            break
    else:
        pytest.fail("no room returned")
    # The log of committed offsets had no room for the removal either.
    admin.create_topics([NewTopic("a", 1, 1)])["a"].result(10)
    broker.kill()
    broker.start()
    assert commit(broker.bootstrap, None) == 0, "the group starts anew, and not at its offset in the deleted topic"
