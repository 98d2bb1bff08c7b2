"""`core.endpoints`: clients see each core as a broker, and everything still works."""

import collections
import socket
import struct
import subprocess
import uuid

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic, ResourceType
from conftest import Broker, free_port
from frames import answer, connect, request
from kafka_tools import TOOLS, needs_java, run

CORES = 2


@pytest.fixture(scope="module")
def cores():
    broker = Broker(settings={"core.endpoints": "true"}, args=["--cores", str(CORES)]).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture(scope="module")
def topic(cores):
    name = "cores-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": cores.bootstrap})
    admin.create_topics([NewTopic(name, 6)])[name].result(30)
    return name


def test_partitions_are_led_by_the_cores(cores, topic):
    cluster = AdminClient({"bootstrap.servers": cores.bootstrap}).list_topics(timeout=10)
    assert sorted(cluster.brokers) == [0, 100_000]
    assert len({b.port for b in cluster.brokers.values()} | {cores.port}) == CORES + 1
    assert cluster.controller_id == 0
    leaders = collections.Counter(p.leader for p in cluster.topics[topic].partitions.values())
    assert leaders == {0: 3, 100_000: 3}
    for partition in cluster.topics[topic].partitions.values():
        assert partition.replicas == partition.isrs == [partition.leader]


def test_a_group_reads_what_was_sent_to_every_core(cores, topic):
    producer = Producer({"bootstrap.servers": cores.bootstrap, "enable.idempotence": True})
    sent = [f"{n}".encode() for n in range(3000)]
    for n, value in enumerate(sent):
        producer.produce(topic, value, partition=n % 6)
    assert producer.flush(30) == 0
    consumer = Consumer({"bootstrap.servers": cores.bootstrap, "group.id": "cores", "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    got = []
    while len(got) < len(sent):
        message = consumer.poll(10)
        assert message is not None and not message.error(), message and message.error()
        got.append(message.value())
    consumer.commit(asynchronous=False)
    committed = consumer.committed([TopicPartition(topic, p) for p in range(6)], timeout=10)
    consumer.close()
    assert sorted(got) == sorted(sent)
    assert [c.offset for c in committed] == [500] * 6


def test_a_backlog_on_one_core_leaves_other_cores_their_turn(cores):
    """In one fetch session: a partition without records, which stays first, one with a backlog on the
    same core, and one with a batch larger than half a response on another core."""
    name = "turns-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": cores.bootstrap})
    admin.create_topics([NewTopic(name, 6)])[name].result(30)
    partitions = admin.list_topics(name, timeout=10).topics[name].partitions.values()
    idle, busy = [p.id for p in partitions if p.leader == 0][:2]
    large = next(p.id for p in partitions if p.leader != 0)
    producer = Producer({"bootstrap.servers": cores.bootstrap, "batch.size": 16_384})
    for _ in range(2_000):
        producer.produce(name, bytes(1_000), partition=busy)
    producer.produce(name, bytes(900_000), partition=large)
    assert producer.flush(30) == 0

    def fetch(connection, session, epoch, wanted):
        """Sends a Fetch 7; returns the session's id, and the partitions that gave records."""
        topic = struct.pack(">h", len(name)) + name.encode()
        body = struct.pack(">iiiibii", -1, 500, 1, 1 << 20, 0, session, epoch) + struct.pack(">i", bool(wanted))
        if wanted:
            body += topic + struct.pack(">i", len(wanted))
            body += b"".join(struct.pack(">iqqi", partition, 0, -1, 1 << 20) for partition in wanted)
        connection.sendall(request(1, 7, body + struct.pack(">i", 0)))
        got = answer(connection)
        # Behind correlation id and throttle time.
        error, session, topics = struct.unpack_from(">hii", got, 8)
        assert error == 0 and topics == 1
        at = 18 + len(topic)
        count, = struct.unpack_from(">i", got, at)
        at, gave = at + 4, set()
        for _ in range(count):
            partition, error, _hw, _lso, _start, _aborted, size = struct.unpack_from(">ihqqqii", got, at)
            assert error == 0
            at += 38 + size
            gave |= {partition} if size > 0 else set()
        assert at == len(got)
        return session, gave

    with connect(cores) as connection:
        session, gave = fetch(connection, 0, 0, [idle, busy, large])
        # Each core comes first in half of the fetches.
        for epoch in range(1, 20):
            gave |= fetch(connection, session, epoch, [])[1]
    assert gave == {busy, large}


def test_settings_of_a_core_are_the_nodes(cores):
    admin = AdminClient({"bootstrap.servers": cores.bootstrap})
    for broker in (0, 100_000):
        resource = ConfigResource(ResourceType.BROKER, str(broker))
        values = admin.describe_configs([resource])[resource].result(10)
        assert values["core.endpoints"].value == "true"


@needs_java
def test_kafkas_tools_see_each_partition_once(cores, topic):
    described = run(TOOLS + "TopicCommand", "--bootstrap-server", cores.bootstrap, "--describe", "--topic", topic)
    assert described.count("Leader: 0\t") == 3 and described.count("Leader: 100000") == 3, described
    folders = run(TOOLS + "LogDirsCommand", "--bootstrap-server", cores.bootstrap, "--describe", "--topic-list", topic)
    assert folders.count(f'"partition":"{topic}-') == 6, folders
    member = Consumer({"bootstrap.servers": cores.bootstrap, "group.id": topic})
    member.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
    groups = run(TOOLS + "consumer.group.ConsumerGroupCommand", "--bootstrap-server", cores.bootstrap, "--list")
    assert groups.split().count(topic) == 1, groups


def test_the_ports_follow_the_first_and_one_in_use_is_named(make_broker):
    broker = make_broker(settings={"core.endpoints": "true"}, args=["--cores", str(CORES)])
    assert broker.stop() == 0
    broker.port = base = free_port()
    with socket.create_server(("127.0.0.1", base + 2)):
        # Several times, since each start is interrupted at another point of the shards' background
        # work.
        for _ in range(5):
            with pytest.raises(RuntimeError, match=f"cannot listen on 127.0.0.1:{base + 2}"):
                broker.start()
    broker.start()
    listed = subprocess.run(["kcat", "-b", broker.bootstrap, "-L"], capture_output=True, text=True, timeout=30).stdout
    assert f"broker 0 at 127.0.0.1:{base + 1}" in listed and f"broker 100000 at 127.0.0.1:{base + 2}" in listed, listed
