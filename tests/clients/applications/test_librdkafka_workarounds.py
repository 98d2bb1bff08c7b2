"""The broker avoids two bugs of librdkafka: a heartbeat's timeout is the interval, and a
transactional producer waits for a group coordinator that it has dropped."""

import select
import signal
import sys
import time

import pytest
from faults import Program
from group_requests import APIS, LEAVE, GroupClient, Member, ShareMember
from transaction_requests import COMMIT, GROUP, OK, Writer, unique, wait

SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}
# Commits a transaction for each line of input. It is a process because it cannot be interrupted.
PRODUCER = """
import sys
from confluent_kafka import Consumer, Producer, TopicPartition
producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "id"})
producer.init_transactions(60)
group = Consumer({"group.id": "group"}).consumer_group_metadata()
for line in sys.stdin:
    producer.list_topics("t", 60)
    producer.begin_transaction()
    producer.produce("t", line)
    producer.send_offsets_to_transaction([TopicPartition("t", 0, int(line))], group, 60)
    producer.commit_transaction(60)
    print("committed", int(line), flush=True)
"""


def greet(client, port, software):
    told = client.ask(port, APIS["ApiVersions"], 3, ClientSoftwareName=software, ClientSoftwareVersion="1")
    assert told.ErrorCode == 0


def test_a_transactional_producer_outlives_its_groups_coordinator(make_cluster):
    cluster = make_cluster(settings=SETTINGS)
    client = GroupClient(cluster.bootstrap)
    cluster.clients.append(client)
    client.create(1, name="t")
    Writer(client, 1).started()
    wait("a group coordinator", lambda: client.coordinator("group", GROUP)[0] == OK)

    def commit(offset):
        producer.process.stdin.write(b"%d\n" % offset)
        producer.process.stdin.flush()
        producer.wait(f"transaction {offset}", lambda: f"committed {offset}" in producer.printed(), 40)

    def lead(topic, node):
        cluster.wait_in_sync(topic)
        cluster.reassign(topic, {0: [node, *({1, 2, 3} - {node})]})

        def leads():
            client.ask_any(APIS["ElectLeaders"], 2, TopicPartitions=[{"Topic": topic, "Partitions": [0]}], TimeoutMs=30_000)
            return cluster.partitions(topic)[0].leader == node

        cluster.wait(f"node {node} leads {topic}", leads)

    # No other connection of the producer may close, because that would free it.
    lead("t", 1)
    lead("__transaction_state", 1)
    producer = Program(cluster, "producer", sys.executable, "-c", PRODUCER, f"127.0.0.1:{cluster.node(1).port}")
    for offset, stop in [(1, signal.SIGTERM), (3, signal.SIGKILL)]:
        lead("__consumer_offsets", 2)
        commit(offset)
        cluster.node(2).signal(stop)
        cluster.node(2).process.wait(30)
        cluster.wait("node 2 has left", lambda: cluster.partitions("__consumer_offsets")[0].leader in (1, 3))
        cluster.wait("it is not listed", lambda: 2 not in cluster.admin().list_topics("t", 20).brokers)
        commit(offset + 1)
        cluster.node(2).launch().wait_ready()
    assert client.settled_offset("group", "t") == 4
    assert client.settled("t") == ["1\n", "2\n", "3\n", "4\n"]


def test_only_librdkafka_is_disconnected_and_only_once(make_cluster):
    cluster = make_cluster(settings=SETTINGS)

    def connect(software, name):
        client = GroupClient(cluster.bootstrap)
        cluster.clients.append(client)
        client.group_offset("group", "t")
        writer = Writer(client, 1, name).started()
        port = client.coordinator(name)[1].port
        greet(client, port, software)
        assert writer.enlist_group("group") == OK
        return writer, client.connections[port]

    def wait_closed(connection):
        assert connection.recv(1) == b""

    cluster.create("t", 1)
    others = [connect("apache-kafka-java", "java")[1]]
    writer, finished = connect("librdkafka", "finished")
    assert writer.end(COMMIT) == OK
    writer, silent = connect("confluent-kafka-go", "silent")
    assert writer.enlist("t", 0) == OK
    wait_closed(silent)
    others += [finished, connect("confluent-kafka-go", "silent")[1]]
    # The others have been silent for longer than this one.
    wait_closed(connect("librdkafka", "last")[1])
    assert select.select(others, [], [], 0)[0] == []


@pytest.mark.parametrize("kind", [Member, ShareMember])
def test_heartbeat_intervals_allow_for_librdkafkas_round_trip(broker, kind):
    def intervals(software, round_trip_s):
        client = GroupClient(broker.bootstrap)
        member = kind(client, unique("group"), SubscribedTopicNames=[client.create(1)])
        greet(client, broker.port, software)
        time.sleep(round_trip_s)
        joined = member.joined().client.response.HeartbeatIntervalMs
        assert member.send(MemberEpoch=LEAVE) == OK
        client.close()
        return joined, client.response.HeartbeatIntervalMs

    assert intervals("apache-kafka-java", 0.5) == (1000, 0)
    assert intervals("librdkafka", 0.5)[0] >= 1500
    assert intervals("librdkafka", 1.7) == (5000, 0), "never more than is configured"
