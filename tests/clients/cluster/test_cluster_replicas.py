"""Replicas: catching up, leader elections, reassignment, and reading from the closest one."""

import json
import os
import shutil
import struct
import time

import pytest
from cluster import PARTITIONS, Load
from confluent_kafka import OFFSET_BEGINNING, Consumer, ElectionType, Producer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from frames import asked, compact, flexible, uvarint


@pytest.mark.soak(only=True)
@pytest.mark.alone
def test_a_follower_catches_up_no_faster_than_it_may_while_others_are_served(make_cluster):
    cluster = make_cluster()
    cluster.create("bulk", 1)
    cluster.create("t")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 20, "batch.size": 200_000})
    payload = os.urandom(10_000)
    for _ in range(1_600):
        producer.produce("bulk", payload)
        producer.poll(0)
    assert producer.flush(60) == 0
    partition = cluster.partitions("bulk")[0]
    lagging = cluster.node(next(n for n in partition.replicas if n != partition.leader))

    def throttle(rate):
        admin = cluster.admin()
        entry = ConfigEntry("leader.replication.throttled.rate", str(rate), incremental_operation=AlterConfigOpType.SET)
        for node in cluster.nodes:
            resource = ConfigResource("BROKER", str(node.number), incremental_configs=[entry])
            admin.incremental_alter_configs([resource])[resource].result(10)

    # Much too low: the first batch alone takes minutes.
    throttle(1_000)
    lagging.kill()
    shutil.rmtree(lagging.folder)
    lagging.launch().wait_ready()
    time.sleep(2)
    assert lagging.number not in cluster.partitions("bulk")[0].isrs
    begun = time.monotonic()
    throttle(4_000_000)
    load = Load(cluster, "t")
    cluster.wait_in_sync("bulk")
    took = time.monotonic() - begun
    # 16 MB at 4 MB/s, less a first burst. Without the limit a debug build takes well under a
    # second.
    assert took > 3, f"{took:.1f} s"
    assert load.finish() > 500
    assert load.longest_gap < 2, f"no acknowledgement for {load.longest_gap:.1f} s"


def test_replicas_that_are_enough_alone_take_over_and_the_last_one_standing_too(make_cluster):
    """KIP-966: replicas 3, 2 and 1 fail in this order, and 2 returns before 1."""
    cluster = make_cluster(count=5, settings={"offsets.topic.replication.factor": 5})
    cluster.create("t", 1)
    replicas = cluster.partitions("t")[0].replicas
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all", "enable.idempotence": True, "linger.ms": 0})
    acked = []

    def produce(count):
        for i in range(count):
            number = len(acked)
            producer.produce("t", str(number).encode(), on_delivery=lambda e, m: e or acked.append(m.value()))
            producer.flush(10)

    produce(100)
    third, second = (cluster.node(n) for n in replicas[:0:-1])
    third.kill()
    cluster.wait("it is out", lambda: len(cluster.partitions("t")[0].isrs) == 2)
    produce(100)
    second.kill()
    cluster.wait("it is out", lambda: len(cluster.partitions("t")[0].isrs) == 1)
    # What Kafka's tools are told: replicas, ISR and eligible leader replicas of the partition, which
    # brokers are fenced, and which have settings.
    alive = cluster.node(replicas[0])
    ids = lambda nodes: uvarint(len(nodes) + 1) + struct.pack(f">{len(nodes)}i", *nodes)
    described = flexible(75, 0, b"\2" + compact("t") + b"\0" + struct.pack(">i", 1) + b"\xff")
    state = ids(replicas) + ids(replicas[:1]) + ids(replicas[1:2])
    cluster.wait("the second is eligible", lambda: state in asked(alive, described))
    address = lambda n: struct.pack(">i", n.number) + compact("127.0.0.1") + struct.pack(">i", n.port)
    brokers = [address(n) + b"\0" + bytes([n in (second, third)]) + b"\0" for n in cluster.nodes]
    with_fenced = flexible(60, 2, b"\0\1\1")
    cluster.wait("both are fenced", lambda: all(b in asked(alive, with_fenced) for b in brokers))
    configurable = asked(alive, flexible(74, 1, b"\2\4"))
    assert all(compact(str(n.number)) + b"\4\0" in configurable for n in cluster.nodes)
    # The high watermark stands still: what the leader appends alone cannot be read.
    admin = cluster.admin()
    alone = Producer({"bootstrap.servers": cluster.bootstrap, "acks": 1, "linger.ms": 0})
    alone.produce("t", b"alone")
    assert alone.flush(10) == 0

    def last():
        reader = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "r"})
        try:
            return reader.get_watermark_offsets(TopicPartition("t", 0), timeout=10)[1]
        finally:
            reader.close()

    assert last() == 200
    cluster.node(replicas[0]).kill()
    # The third replica lacks records and must not lead; the second has all of them.
    third.launch().wait_ready()
    cluster.wait("the dead leader is fenced", lambda: cluster.partitions("t")[0].leader != replicas[0])
    time.sleep(1)
    assert admin.list_topics("t", timeout=10).topics["t"].partitions[0].leader == -1
    second.launch().wait_ready()
    cluster.wait("it leads", lambda: cluster.partitions("t")[0].leader == replicas[1])
    cluster.wait("the third follows", lambda: len(cluster.partitions("t")[0].isrs) == 2)
    produce(100)
    assert len(acked) == 300
    assert last() == 300


def test_a_consumer_reads_from_the_replica_in_its_rack(make_cluster):
    cluster = make_cluster(
        settings={"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}, racks=True
    )
    cluster.create("t", 1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for n in range(500):
        producer.produce("t", str(n).encode())
    assert producer.flush(20) == 0
    leader = cluster.partitions("t")[0].leader
    near = leader % 3 + 1
    fetches = {}

    def count(text):
        for broker in json.loads(text)["brokers"].values():
            fetches[broker["nodeid"]] = broker["req"].get("Fetch", 0)

    conf = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": "g",
        "client.rack": f"rack-{near}",
        "auto.offset.reset": "earliest",
    }
    consumer = Consumer({**conf, "statistics.interval.ms": 200, "stats_cb": count})
    consumer.assign([TopicPartition("t", 0, 0)])
    got = []

    def read(want):
        until = time.monotonic() + 20
        while len(got) < want and time.monotonic() < until:
            got.extend(int(m.value()) for m in consumer.consume(100, 0.2) if not m.error())

    read(500)
    for n in range(500, 520):
        producer.produce("t", str(n).encode())
        producer.flush(5)
    read(520)
    assert got == list(range(520))
    consumer.consume(1, 1)
    assert fetches[near] > fetches[leader], fetches

    # Only the leader can tell a consumer that its position was deleted.
    admin, start = cluster.admin(), TopicPartition("t", 0, 100)
    assert admin.delete_records([start])[start].result(20).low_watermark == 100
    late = Consumer(conf)
    late.assign([TopicPartition("t", 0, 50)])
    found, until = [], time.monotonic() + 20
    while len(found) < 420 and time.monotonic() < until:
        found += [int(m.value()) for m in late.consume(100, 0.2) if not m.error()]
    late.close()
    assert found == list(range(100, 520)), cluster.logs()

    # Once the closest replica is gone the consumer returns to the leader.
    cluster.node(near).kill()
    for n in range(520, 540):
        producer.produce("t", str(n).encode())
    assert producer.flush(20) == 0
    read(540)
    consumer.close()
    assert got == list(range(540))


def test_a_partition_moved_away_and_back_survives_a_kill(make_cluster):
    cluster = make_cluster(count=4)
    cluster.create("t")
    load = Load(cluster, "t")

    def move(nodes):
        cluster.reassign("t", {p: nodes[p % 3 :] + nodes[: p % 3] for p in range(PARTITIONS)})
        there = lambda p: sorted(p.replicas) == sorted(nodes) and len(p.isrs) == 3
        cluster.wait("moved", lambda: all(there(p) for p in cluster.partitions("t").values()))

    move([1, 2, 3])
    move([2, 3, 4])
    move([1, 2, 3])
    for number in (1, 2):
        cluster.node(number).kill()
        time.sleep(0.3)
        cluster.node(number).launch().wait_ready()
        cluster.wait_in_sync("t")
    assert load.finish() > 1_000
    # Node 1 leads everything now, so that its own log is read.
    for number in (2, 3):
        cluster.node(number).kill()
        cluster.wait("others lead", lambda: all(p.leader not in (-1, number) for p in cluster.partitions("t").values()))
        if number == 2:
            cluster.node(2).launch().wait_ready()
            cluster.wait_in_sync("t")
    load.check()


def test_new_replicas_copy_a_log_that_starts_inside_a_batch(make_cluster):
    """DeleteRecords moves the log start into a batch, which followers then get as a whole."""
    cluster = make_cluster()
    cluster.create("t", 1, replicas=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 200})
    for number in range(10):
        producer.produce("t", str(number).encode())
    assert producer.flush(20) == 0
    admin, start = cluster.admin(), TopicPartition("t", 0, 5)
    assert admin.delete_records([start])[start].result(20).low_watermark == 5
    for turn in range(3):
        order = [1 + (turn + n) % 3 for n in range(3)]
        cluster.reassign("t", {0: order})
        cluster.wait_in_sync("t")

        def leads():
            admin.elect_leaders(ElectionType.PREFERRED, None).result(20)
            return cluster.partitions("t")[0].leader == order[0]

        cluster.wait("the next one leads", leads)
        reader = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "r"})
        reader.assign([TopicPartition("t", 0, OFFSET_BEGINNING)])
        found, until = [], time.monotonic() + 20
        while len(found) < 5 and time.monotonic() < until:
            found += [m.value() for m in reader.consume(5, 0.2) if not m.error()]
        reader.close()
        assert found == [b"5", b"6", b"7", b"8", b"9"], cluster.logs()


def test_leaderships_handed_over_under_load_write_nothing_twice(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    load, admin = Load(cluster, "t", producers=4), cluster.admin()
    for turn in range(6):
        order = lambda p: [1 + (p + turn + n) % 3 for n in range(3)]
        cluster.reassign("t", {p: order(p) for p in range(PARTITIONS)})
        time.sleep(1)

        def led():
            # One that is out of sync is not elected yet.
            admin.elect_leaders(ElectionType.PREFERRED, None).result(20)
            return all(p.leader == order(p.id)[0] for p in cluster.partitions("t").values())

        cluster.wait("the preferred ones lead", led)
    assert load.finish() > 1_000


def test_a_topic_made_anew_is_followed_to_its_new_leader(make_cluster):
    """librdkafka takes metadata with a lower leader epoch for outdated
    (confluentinc/librdkafka#4898)."""
    cluster = make_cluster()
    admin = cluster.admin()

    def make(leader, follower):
        admin.create_topics([NewTopic("anew", 1, replica_assignment=[[leader, follower]])])["anew"].result(20)

    def produce(value):
        failed = []
        producer.produce("anew", value, on_delivery=lambda error, _: failed.append(error))
        assert producer.flush(20) == 0 and failed == [None], failed

    make(1, 2)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0})
    produce(b"old")
    # Each start of the leader begins a new leader epoch.
    for _ in range(3):
        cluster.node(1).kill()
        cluster.node(1).launch().wait_ready()
        cluster.wait_in_sync("anew", 2)
    admin.elect_leaders(ElectionType.PREFERRED, None).result(20)
    produce(b"old, too")
    admin.delete_topics(["anew"])["anew"].result(20)
    make(2, 3)
    produce(b"new")
