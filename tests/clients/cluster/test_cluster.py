"""Three nodes under load while some of them are killed, paused or restarted."""

import collections
import re
import signal
import socket
import struct
import subprocess
import time

import pytest
from cluster import PARTITIONS, Load
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from conftest import BINARY
from frozen_folders import PREVIOUS, needs_previous
from timing import limit


def test_three_nodes_started_at_once_form_a_cluster(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    described = []
    for node in cluster.nodes:
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{node.port}"})
        found = admin.list_topics("t", timeout=10)
        described.append((found.cluster_id, sorted(found.brokers), len(found.topics["t"].partitions)))
    assert described == [described[0]] * 3
    assert described[0][1:] == ([1, 2, 3], PARTITIONS)
    leaders = collections.Counter(p.leader for p in cluster.partitions("t").values())
    assert sorted(leaders) == [1, 2, 3], "leaders are spread"


def test_a_topic_is_there_on_every_node_as_soon_as_its_creation_is_answered(make_cluster):
    cluster = make_cluster()
    connections = [socket.create_connection(("127.0.0.1", n.port)) for n in cluster.nodes]

    def ask(connection, body):
        connection.sendall(struct.pack(">i", len(body)) + body)
        answer = connection.makefile("rb")
        return answer.read(struct.unpack(">i", answer.read(4))[0])

    def text(value):
        return struct.pack(">h", len(value)) + value

    slow = 0
    for number in range(200):
        name = b"t%d" % number
        # CreateTopics 2: one partition of three replicas; Metadata 4 without creation.
        create = struct.pack(">hhihi", 19, 2, number, -1, 1) + text(name) + struct.pack(">ihiiib", 1, 3, 0, 0, 10_000, 0)
        known = struct.pack(">hhihi", 3, 4, number, -1, 1) + text(name) + b"\0"
        created = ask(connections[number % 3], create)
        # No error code and a null error message.
        assert created.endswith(text(name) + b"\0\0\xff\xff"), created
        for connection in connections:
            begun = time.monotonic()
            found = ask(connection, known)
            slow += time.monotonic() - begun > 0.2
            place = found.index(text(name))
            assert found[place - 2 : place] == b"\0\0", f"topic {number} is not known: {found}"
    assert slow < 10
    # UNKNOWN_TOPIC_OR_PARTITION for a topic that does not exist.
    nowhere = struct.pack(">hhihi", 3, 4, 1, -1, 1) + text(b"nowhere") + b"\0"
    assert struct.pack(">h", 3) + text(b"nowhere") in ask(connections[1], nowhere)


@pytest.mark.alone
def test_a_killed_leader_is_followed_by_another_and_nothing_is_lost(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    load = Load(cluster, "t")
    for _ in range(3):
        time.sleep(1)
        victim = cluster.node(cluster.partitions("t")[0].leader)
        victim.kill()
        cluster.wait(
            "another leads",
            lambda: all(p.leader not in (-1, victim.number) for p in cluster.partitions("t").values()),
            10,
        )
        time.sleep(0.5)
        victim.launch().wait_ready()
        cluster.wait_in_sync("t")
    assert load.finish() > 2_000
    # Generous, since this is a debug build and everything runs on the same cores.
    assert load.longest_gap < 6, f"no acknowledgement for {load.longest_gap:.1f} s"


@pytest.mark.soak(only=True)
@pytest.mark.alone
def test_who_comes_after_a_kill_is_told_who_leads(make_cluster):
    cluster = make_cluster()
    cluster.create("t", partitions=12)
    for _ in range(4):
        victim = cluster.node(cluster.partitions("t")[0].leader)
        others = [n for n in cluster.nodes if n is not victim]
        victim.kill()
        until = time.monotonic() + limit(1)
        while time.monotonic() < until:
            for node in others:
                told = AdminClient({"bootstrap.servers": f"127.0.0.1:{node.port}"}).list_topics("t", timeout=20)
                leaders = {p.leader for p in told.topics["t"].partitions.values()}
                # Every leader is in the list of brokers, which may include the dead one at first.
                assert leaders <= told.brokers.keys(), f"{leaders} of {told.brokers.keys()}"
        assert victim.number not in leaders
        victim.launch().wait_ready()
        cluster.wait_in_sync("t")


@pytest.mark.alone
def test_a_node_that_dies_right_after_its_start_is_fenced_without_the_timeout(make_cluster):
    # The others need a moment to learn of a start, but not their pause between two attempts.
    moment = limit(0.05)
    cluster = make_cluster(settings={"broker.session.timeout.ms": 60_000})
    victim = cluster.node(3)

    def fencings():
        return sum(len(re.findall("fencing a broker.*broker=3", node.log_text())) for node in cluster.nodes)

    for down_for in (0, 0.125, 0.25, 0.375, 0):
        time.sleep(moment)
        before = fencings()
        victim.kill()
        cluster.wait("fenced", lambda before=before: fencings() > before, timeout=10)
        time.sleep(down_for)
        victim.launch().wait_ready()


@pytest.mark.soak(only=True)
def test_a_pause_of_the_whole_host_fences_nobody(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    cluster.wait_in_sync("t")
    for sent in (signal.SIGSTOP, signal.SIGCONT):
        for node in cluster.nodes:
            node.signal(sent)
        # Longer than broker.session.timeout.ms, for both.
        time.sleep(5)
    assert not any("fencing a broker" in node.log_text() for node in cluster.nodes)


@pytest.mark.parametrize("runtime", ["ring", "glommio"])
def test_all_nodes_killed_at_once_lose_nothing(make_cluster, runtime):
    cluster = make_cluster(settings={"runtime": runtime})
    cluster.create("t")
    load = Load(cluster, "t")
    for _ in range(2):
        time.sleep(1.5)
        for node in cluster.nodes:
            node.signal(signal.SIGKILL)
        for node in cluster.nodes:
            node.process.wait(30)
        cluster.start_all()
    cluster.wait_in_sync("t")
    time.sleep(1)
    assert load.finish() > 1_000


def test_a_rolling_restart_fails_no_request(make_cluster):
    # Leaders have to find the follower's shard, also on a node that comes back with fewer.
    cluster = make_cluster(cores=2)
    cluster.create("t")
    load = Load(cluster, "t")
    for node in cluster.nodes:
        time.sleep(0.5)
        node.signal(signal.SIGTERM)
        assert node.process.wait(30) == 0, node.log_text()
        node.cores = 1
        node.launch().wait_ready()
        cluster.wait_in_sync("t")
    assert load.finish() > 1_000


def test_a_group_goes_on_with_its_offsets_when_its_coordinator_is_killed(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    load = Load(cluster, "t")
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "g",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "session.timeout.ms": 10_000,
            "reconnect.backoff.max.ms": 200,
        }
    )
    rebalances = []
    consumer.subscribe(["t"], on_assign=lambda _, partitions: rebalances.append(len(partitions)))
    committed = {}

    def work(seconds):
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            messages = [m for m in consumer.consume(200, 0.2) if not m.error()]
            if not messages:
                continue
            try:
                for tp in consumer.commit(asynchronous=False):
                    if tp.error is None:
                        committed[tp.partition] = tp.offset
            except KafkaException as error:
                # librdkafka waits for another coordinator only once. Only acknowledged commits count.
                given_up = (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.KAFKA_STORAGE_ERROR)
                assert error.args[0].code() not in given_up, "Java consumers commit again on other errors"

    work(4)
    # The offsets topic has to be created first, and the member has to join.
    cluster.wait("a commit", lambda: committed or work(0.2), 60)
    found = subprocess.run(
        ["kcat", "-b", cluster.bootstrap, "-L", "-t", "__consumer_offsets"], capture_output=True, text=True, check=True
    )
    # The group's partition of __consumer_offsets, by Kafka's hash of its name.
    leaders = dict(re.findall(r"partition (\d+), leader (\d+)", found.stdout))
    coordinator = cluster.node(int(leaders[str(ord("g") % 50)]))
    coordinator.kill()
    work(6)
    asked = consumer.committed([TopicPartition("t", p) for p in range(PARTITIONS)], timeout=20)
    back = {tp.partition: (tp.offset, committed.get(tp.partition, 0)) for tp in asked}
    assert all(now >= before for now, before in back.values()), back
    assert rebalances == [PARTITIONS], "its member was not made to join again"
    coordinator.launch().wait_ready()
    consumer.close()
    load.finish()


@needs_previous
@pytest.mark.parametrize("cores", [1, 16])
def test_an_upgrade_rolls_from_the_previous_build_under_load(make_cluster, cores):
    cluster = make_cluster(cores=cores, start=False)
    for node in cluster.nodes:
        node.binary = PREVIOUS
    cluster.start_all()
    cluster.create("t")
    load = Load(cluster, "t")
    committed = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"})
    committed.commit(offsets=[TopicPartition("t", p, p) for p in range(PARTITIONS)], asynchronous=False)
    for node in cluster.nodes:
        time.sleep(0.5)
        node.signal(signal.SIGTERM)
        assert node.process.wait(30) == 0, node.log_text()
        node.binary = BINARY
        node.launch().wait_ready()
        cluster.wait_in_sync("t")
    assert load.finish() > 1_000
    until, found = time.monotonic() + 20, []
    while not found:
        try:
            found = committed.committed([TopicPartition("t", p) for p in range(PARTITIONS)], timeout=20)
        except KafkaException as error:
            # The client asks the coordinator it knows, and leaves the retry to its caller.
            assert error.args[0].code() == KafkaError.NOT_COORDINATOR and time.monotonic() < until, error
    assert [tp.offset for tp in found] == list(range(PARTITIONS))
