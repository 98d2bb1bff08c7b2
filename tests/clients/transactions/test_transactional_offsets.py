"""Offsets in transactions: they are pending until the marker, also across a snapshot of the group
coordinator's log, a restart and a failover."""

import pytest
from clients import FEW_COORDINATORS, transactional
from commands import run, shown
from confluent_kafka import Consumer, KafkaException, TopicPartition
from timing import wait

OFFSETS = "__consumer_offsets"
NOTHING = -1001


@pytest.fixture
def reader():
    made = []

    def make(brokers, isolation="read_committed", group="g", **conf):
        made.append(Consumer({"bootstrap.servers": brokers.bootstrap, "group.id": group, "isolation.level": isolation,
                              "enable.auto.commit": False, **conf}))
        return made[-1]

    yield make
    for consumer in made:
        consumer.close()


def committed(consumer, partitions=(0, 1, 2), timeout=60):
    return [found.offset for found in consumer.committed([TopicPartition("t", p) for p in partitions], timeout)]


def pend(producer, consumer, offsets):
    producer.begin_transaction()
    asked = [TopicPartition("t", partition, offset) for partition, offset in offsets.items()]
    producer.send_offsets_to_transaction(asked, consumer.consumer_group_metadata(), 60)


def force_snapshot(brokers, filler):
    """Commits 18 MB, and the log is replaced at 16 MiB."""
    run(brokers, "topic", "create", "wide", "--partitions", 30, "--replicas", 1)
    for offset in range(20):
        filler.commit(offsets=[TopicPartition("wide", p, offset, "x" * 29_900) for p in range(30)], asynchronous=False)
    assert shown(brokers, "topic", "describe", OFFSETS)["partitions"][0]["start_offset"] > 0


def check_across(brokers, reader, interrupt):
    run(brokers, "topic", "create", "t", "--partitions", 3)
    stable, current = reader(brokers), reader(brokers, "read_uncommitted")
    current.commit(offsets=[TopicPartition("t", 0, 1), TopicPartition("t", 1, 1)], asynchronous=False)
    first, second, aborted = (transactional(brokers, name) for name in ["first", "second", "aborted"])
    pend(first, stable, {0: 10, 1: 10, 2: 10})
    pend(second, stable, {2: 20})
    pend(aborted, stable, {0: 30})
    current.commit(offsets=[TopicPartition("t", 1, 5)], asynchronous=False)
    force_snapshot(brokers, reader(brokers, group="filler"))
    interrupt()

    stable, current = reader(brokers), reader(brokers, "read_uncommitted")
    assert committed(current) == [1, 5, NOTHING]
    assert committed(stable, [1]) == [5], "a later commit has replaced the pending offset"
    with pytest.raises(KafkaException, match="TIMED_OUT|UNSTABLE"):
        committed(stable, [0], timeout=0.6)
    second.commit_transaction(60)
    aborted.abort_transaction(60)
    first.commit_transaction(60)
    assert committed(stable) == [10, 5, 20]

    def ends():
        asked = TopicPartition(OFFSETS, 0)
        return {consumer.get_watermark_offsets(asked, 30)[1] for consumer in (stable, current)}

    wait("the last stable offset reaches the end", lambda: len(ends()) == 1)


def test_pending_offsets_survive_a_snapshot_and_a_restart(make_broker, reader):
    broker = make_broker(settings={**FEW_COORDINATORS, "offset.metadata.max.bytes": 30_000})

    def restart():
        broker.kill()
        broker.start()

    check_across(broker, reader, restart)
    restart()
    assert committed(reader(broker)) == [10, 5, 20]


def test_pending_offsets_survive_a_snapshot_and_a_failover(make_cluster, reader):
    cluster = make_cluster(settings={**FEW_COORDINATORS, "offset.metadata.max.bytes": 30_000})
    check_across(cluster, reader, lambda: cluster.node(cluster.partitions(OFFSETS)[0].leader).kill())


def test_offsets_of_a_member_that_has_left_are_refused(make_broker, reader):
    broker = make_broker(settings=FEW_COORDINATORS)
    run(broker, "topic", "create", "t", "--partitions", 3)
    member, producer = reader(broker), transactional(broker, "id")
    member.subscribe(["t"])
    wait("the member has its partitions", lambda: member.poll(0.05) or member.assignment())
    pend(producer, member, {0: 7})
    producer.commit_transaction(30)
    zombie = member.consumer_group_metadata()
    member.unsubscribe()
    wait("the member has left", lambda: member.poll(0.05) or not shown(broker, "group", "describe", "g")["members"])
    producer.begin_transaction()
    with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
        producer.send_offsets_to_transaction([TopicPartition("t", 0, 9)], zombie, 30)
    producer.abort_transaction(30)
    assert committed(member, [0]) == [7]
