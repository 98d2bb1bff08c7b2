"""Committed offsets survive a change of coordinators: its log must match what was answered."""

import signal
import threading
import time

import pytest
from clients import new_topic, unique_name
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions

# Bytes of metadata with each commit: so many that the log needs a new snapshot after a few commits
# of all partitions.
NOTE = 4000
PARTITIONS = 100
# Number of groups that are deleted during the test.
GOING = 1500
SECONDS = 4


def offsets_of(admin, groups):
    """Committed offsets of each group. Retries while the coordinator loads its log, as clients
    do."""
    listed, rest, until = {}, set(groups), time.monotonic() + 60
    while rest:
        asked = {g: admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(g)])[g] for g in rest}
        for group, future in asked.items():
            try:
                listed[group] = future.result(30).topic_partitions
            except KafkaException as e:
                if e.args[0].name() != "COORDINATOR_LOAD_IN_PROGRESS" or time.monotonic() > until:
                    raise
        rest -= listed.keys()
    return {g: {(t.topic, t.partition): t.offset for t in offsets} for g, offsets in listed.items()}


def test_groups_are_after_a_restart_what_they_were(make_broker):
    broker = make_broker(settings={"offsets.topic.num.partitions": "1"})
    conf = {"bootstrap.servers": broker.bootstrap, "metadata.recovery.strategy": "none"}
    admin = AdminClient(conf)
    topic, stem = new_topic(admin, PARTITIONS), unique_name("g")
    going = [f"{stem}-going-{n}" for n in range(GOING)]
    groups, failed = set(going), []

    def many_bytes(number):
        group = f"{stem}-much-{number}"
        groups.add(group)
        consumer, offset = Consumer({**conf, "group.id": group}), 0
        while time.monotonic() < until:
            offset += 1
            offsets = [TopicPartition(topic, p, offset, "x" * NOTE) for p in range(PARTITIONS)]
            consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()

    def alter(group, offset):
        there = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, offset)])
        admin.alter_consumer_group_offsets([there])[group].result(30)

    def delete(number):
        for group in going[number::4]:
            admin.delete_consumer_groups([group])[group].result(30)

    def commit_while_it_is_deleted(number):
        group, offset = f"{stem}-both-{number // 2}", 0
        groups.add(group)
        while time.monotonic() < until:
            offset += 1
            if number % 2:
                alter(group, offset)
                continue
            try:
                admin.delete_consumer_groups([group])[group].result(30)
            except KafkaException as e:
                assert e.args[0].name() == "GROUP_ID_NOT_FOUND", e

    def run(work, number):
        try:
            work(number)
        except BaseException as e:
            failed.append(f"{work.__name__} {number}: {e!r}")

    # Groups that make snapshots large, and therefore slow.
    for n in range(40):
        groups.add(f"{stem}-held-{n}")
        consumer = Consumer({**conf, "group.id": f"{stem}-held-{n}"})
        offsets = [TopicPartition(topic, p, n, "x" * NOTE) for p in range(PARTITIONS)]
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()
    there = [ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, 1)]) for group in going]
    for future in [admin.alter_consumer_group_offsets([group])[group.group_id] for group in there]:
        future.result(30)
    until = time.monotonic() + SECONDS
    works = [(many_bytes, 4), (delete, 4), (commit_while_it_is_deleted, 4)]
    threads = [threading.Thread(target=run, args=(work, n)) for work, count in works for n in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not failed, failed
    before = offsets_of(admin, groups)
    assert not any(before[group] for group in going)
    # With more partitions most groups would be looked for where they are not.
    with pytest.raises(KafkaException) as refused:
        admin.create_partitions([NewPartitions("__consumer_offsets", 50)])["__consumer_offsets"].result(30)
    assert refused.value.args[0].name() == "INVALID_PARTITIONS"
    broker.kill()
    broker.start()
    # Groups that are being loaded are not missing from the list.
    until, admin = time.monotonic() + 60, AdminClient(conf)
    while (listed := admin.list_consumer_groups().result(30)).errors:
        assert time.monotonic() < until, listed.errors
    missing = {group for group in groups if before[group]} - {group.group_id for group in listed.valid}
    assert not missing
    after = offsets_of(admin, groups)
    differ = {g: (before[g], after[g]) for g in groups if before[g] != after[g]}
    assert not differ, differ
    # They are in that topic, and go with it.
    held = [f"{stem}-held-0"]
    admin.delete_topics(["__consumer_offsets"])["__consumer_offsets"].result(30)
    assert not any(offsets_of(admin, held).values())


def test_a_group_is_not_deleted_while_its_log_takes_no_records(make_cluster):
    settings = {"offsets.topic.num.partitions": 1, "offsets.topic.replication.factor": 2, "min.insync.replicas": 2}
    cluster = make_cluster(settings=settings)
    cluster.create("t")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"})
    consumer.commit(offsets=[TopicPartition("t", 0, 7)], asynchronous=False)
    consumer.close()
    cluster.wait_in_sync("__consumer_offsets", 2)
    log = cluster.partitions("__consumer_offsets")[0]
    follower = cluster.node(next(n for n in log.replicas if n != log.leader))
    follower.kill()
    cluster.wait("one replica", lambda: len(cluster.partitions("__consumer_offsets")[0].isrs) == 1)
    admin = cluster.admin()
    with pytest.raises(KafkaException):
        admin.delete_consumer_groups(["g"], request_timeout=3)["g"].result()
    # The next coordinator knows what the last one said.
    coordinator = cluster.node(log.leader)
    coordinator.kill()
    for node in (coordinator, follower):
        node.launch()
    for node in (coordinator, follower):
        node.wait_ready()
    admin = cluster.admin()
    assert offsets_of(admin, ["g"]) == {"g": {("t", 0): 7}}
    cluster.wait_in_sync("__consumer_offsets", 2)
    admin.delete_consumer_groups(["g"], request_timeout=20)["g"].result()
    assert offsets_of(admin, ["g"]) == {"g": {}}


def test_a_group_whose_records_wait_for_a_paused_replica_holds_up_no_other(make_cluster):
    patience = {"broker.session.timeout.ms": 20_000, "replica.lag.time.max.ms": 20_000}
    cluster = make_cluster(settings={"offsets.topic.num.partitions": 1, **patience})
    cluster.create("t")
    conf = {"bootstrap.servers": cluster.bootstrap, "enable.auto.commit": False}
    asks, leaves = (Consumer({**conf, "group.id": group}) for group in ("asks", "leaves"))
    asks.commit(offsets=[TopicPartition("t", 0, 7)], asynchronous=False)
    leaves.subscribe(["t"])
    cluster.wait("a member", lambda: leaves.poll(0.1) or leaves.assignment())
    cluster.wait_in_sync("__consumer_offsets")
    coordinator = cluster.partitions("__consumer_offsets")[0].leader
    paused = next(node for node in cluster.nodes if node.number != coordinator)
    paused.signal(signal.SIGSTOP)
    # The last member leaves, which has to be written.
    leaving = threading.Thread(target=leaves.close, daemon=True)
    leaving.start()
    time.sleep(0.5)
    (found,) = asks.committed([TopicPartition("t", 0)], 5)
    paused.signal(signal.SIGCONT)
    leaving.join()
    asks.close()
    assert found.offset == 7
