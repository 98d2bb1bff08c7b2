"""`millrace cluster drain`: a drain does what it can and says what is missing, and an undo ends it."""

import contextlib
import socket
import socketserver
import subprocess
import threading
from types import SimpleNamespace

import pytest
from cluster import voters
from commands import millrace, refused, start
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic, ResourceType
from conftest import BINARY
from kafka import KafkaAdminClient, TopicPartition

ALTER_PARTITION_REASSIGNMENTS = 45


def test_a_refused_drain_leaves_the_node_as_it_was(make_cluster):
    cluster = make_cluster()
    all_vote = lambda: "learner" not in cluster.command("status")
    cluster.wait("all nodes vote", all_vote)
    assert "node 3 is up: stop it first" in refused(cluster, "remove-node", 3)
    assert all_vote()
    cluster.create("t")
    assert "has a replica of it or is being drained: add a node first" in refused(cluster, "drain", 3)
    cluster.create("after", 3)
    assert {n for p in cluster.partitions("after").values() for n in p.replicas} == {1, 2, 3}
    assert "is not in this cluster" in refused(cluster, "drain", 9)

    # The message names a node that is itself being drained.
    admin = cluster.admin()
    for future in admin.incremental_alter_configs([draining(3)]).values():
        future.result(10)
    with pytest.raises(Exception, match="Broker 3 is being drained.*drain 3 --undo"):
        cluster.create("short", 1)
    cluster.command("drain", 3, "--undo")
    cluster.create("short", 1)


def draining(node):
    entry = ConfigEntry("broker.draining", "true", incremental_operation=AlterConfigOpType.SET)
    return ConfigResource(ResourceType.BROKER, str(node), incremental_configs=[entry])


def named_brokers(node):
    """A new client asks only its bootstrap broker."""
    return AdminClient({"bootstrap.servers": f"127.0.0.1:{node.port}"}).list_topics(timeout=20).brokers


def test_the_only_copies_of_a_dead_node_are_named_and_the_rest_is_moved(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    cluster.add_node()
    admin = cluster.admin()
    admin.create_topics([NewTopic("single", 3, replica_assignment=[[3], [3], [4]])])["single"].result(10)
    admin.create_topics([NewTopic("moving", 1, replica_assignment=[[1, 2, 4]])])["moving"].result(10)
    cluster.node(3).kill()
    for number in (1, 2, 4):
        cluster.wait("nobody is told of it", lambda number=number: 3 not in named_brokers(cluster.node(number)))
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{cluster.node(1).port}")) as client:
        topic, = client.describe_topics(["single"])
        # It waits for a new replica on the dead node.
        moving = TopicPartition("moving", 0)
        assert client.alter_partition_reassignments({moving: [1, 2, 3]}) == {moving: None}
    offline = {p["partition_index"]: p["offline_replicas"] for p in topic["partitions"]}
    assert offline == {0: [3], 1: [3], 2: []}
    told = refused(cluster, "drain", 3)
    assert "single-0, single-1" in told and "single-2" not in told and "Start the nodes that hold" in told, told
    assert "node 3 still has 2 replicas (7 moved)" in told and "node 3 is no longer a voter" in told, told
    for topic in ("t", "moving"):
        assert {n for p in cluster.partitions(topic).values() for n in p.replicas} == {1, 2, 4}
    assert [p.replicas for _, p in sorted(cluster.partitions("single").items())] == [[3], [3], [4]]
    admin.delete_topics(["single"])["single"].result(10)
    done = cluster.command("drain", 3)
    assert "has no replicas left" in done, done
    assert "is removed from the cluster" in cluster.command("remove-node", 3)


def test_an_undo_ends_a_running_drain_and_cancels_its_moves(make_cluster):
    cluster = make_cluster()
    at = ["--bootstrap", cluster.bootstrap]
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[3]])])["t"].result(10)
    millrace("produce", "t", *at, input=(b"x" * 100_000 + b"\n") * 20)
    millrace("config", "set", "broker", "default", "leader.replication.throttled.rate=1000", *at)
    with subprocess.Popen([BINARY, "cluster", "drain", "3", *at], stderr=subprocess.PIPE, text=True) as drain:
        try:
            cluster.wait("the move begins", lambda: len(cluster.partitions("t")[0].replicas) == 2)
            status = millrace("cluster", "status", *at)[0].decode()
            assert "drain of node 3 is not finished: it still has 1 replicas (1 without another in sync) and its vote" in status
            assert "throttled to 1000 bytes/s by node 1,2,3" in status and "config unset broker default leader." in status
            assert " 0 under-replicated" in status and "under-replicated: t-0" not in status, "an added replica is not missed"
            assert "node 3 takes new replicas again" in cluster.command("drain", 3, "--undo")
            assert drain.wait(30) == 1
        finally:
            drain.kill()
        assert "the drain of node 3 was undone" in drain.stderr.read()
    cluster.wait("the move is cancelled", lambda: cluster.partitions("t")[0].replicas == [3])
    assert "learner" not in cluster.command("status")


def place(cluster, topic, replicas):
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas])])[topic].result(10)


def kill_and_wait(cluster, dead):
    cluster.node(dead).kill()
    for node in cluster.nodes:
        if node.number != dead:
            cluster.wait("nobody is told of it", lambda node=node: dead not in named_brokers(node))


def learners(cluster):
    rows = [line.split() for line in cluster.command("status").splitlines()]
    return [int(row[0]) for row in rows if "learner" in row and row[0].isdigit()]


@contextlib.contextmanager
def running_drain(cluster, node):
    with start(cluster, "cluster", "drain", node) as drain:
        try:
            yield drain
        finally:
            drain.kill()


def test_a_vote_stays_if_the_other_voters_have_no_majority(make_cluster):
    cluster = make_cluster(settings={"default.replication.factor": 1, "min.insync.replicas": 1})
    place(cluster, "t", [1])
    kill_and_wait(cluster, 3)
    told = refused(cluster, "drain", 1)
    assert "node 1 keeps its vote" in told and "while node 3 is down" in told and "(1 moved)" in told, told
    assert "voters left: 2" in cluster.command("drain", 3)
    cluster.command("drain", 1, "--undo")
    assert learners(cluster) == [3]


def test_a_partial_drain_keeps_a_dead_vote_that_no_node_takes_over(make_cluster):
    cluster = make_cluster()
    millrace("config", "set", "broker", "default", "controller.quorum.auto.voters.enable=false", "--bootstrap", cluster.bootstrap)
    cluster.add_node()
    cluster.command("drain", 4)
    cluster.command("drain", 4, "--undo")
    place(cluster, "single", [3])
    place(cluster, "t", [1, 2, 3])
    kill_and_wait(cluster, 3)
    told = refused(cluster, "drain", 3)
    assert "node 3 keeps its vote" in told and "still has 1 replicas (1 moved)" in told, told
    assert learners(cluster) == [4]


def test_the_drain_of_a_dead_node_gives_a_stuck_move_another_target(make_cluster):
    cluster = make_cluster()
    cluster.add_node()
    place(cluster, "t", [1, 4])
    kill_and_wait(cluster, 4)
    with running_drain(cluster, 1) as drain:
        cluster.wait("the move begins", lambda: len(cluster.partitions("t")[0].replicas) == 3)
        assert "node 4 has no replicas left" in cluster.command("drain", 4)
        assert drain.wait(30) == 0
    assert sorted(cluster.partitions("t")[0].replicas) == [2, 3]


def test_a_drain_names_its_dead_receiver_and_an_undo_restores_the_preferred_leader(make_cluster):
    cluster = make_cluster()
    cluster.add_node()
    place(cluster, "t", [1, 2, 3])
    kill_and_wait(cluster, 4)
    with contextlib.closing(KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{cluster.node(1).port}")) as client:
        moving = TopicPartition("t", 0)
        assert client.alter_partition_reassignments({moving: [4, 2, 3]}) == {moving: None}
    with running_drain(cluster, 1) as drain:
        assert "node 4 is down, and the moves of t-0 wait for it" in drain.stderr.readline()
        cluster.command("drain", 1, "--undo")
        assert drain.wait(30) == 1
    cluster.wait("the order is restored", lambda: cluster.partitions("t")[0].replicas == [1, 2, 3])


def test_strict_status_fails_for_an_unfinished_drain_and_a_full_disk(make_cluster):
    cluster = make_cluster(settings={"default.replication.factor": 3})
    cluster.create("t")
    cluster.add_node()
    strict = lambda code: millrace("cluster", "status", "--strict", "--bootstrap", cluster.bootstrap, code=code)[0].decode()
    cluster.wait_in_sync("t")
    strict(0)
    admin = cluster.admin()
    for future in admin.incremental_alter_configs([draining(3)]).values():
        future.result(10)
    cluster.wait("the mark is seen", lambda: "drain of node 3 is not finished" in cluster.command("status"))
    assert "it still has 6 replicas and its vote" in strict(3)
    cluster.command("drain", 3)
    cluster.wait("the drain's end is seen", lambda: "node 3 is drained" in cluster.command("status"))
    strict(0)

    cluster.node(4).kill()
    cluster.node(4).settings = {**cluster.node(4).settings, "disk.free.bytes.min": 1 << 50}
    cluster.node(4).launch().wait_ready()
    cluster.wait("the disk is named", lambda: "- the disk of node 4 is full" in cluster.command("status"))
    strict(3)


def test_a_drain_that_leaves_an_even_number_of_voters_says_so(make_cluster):
    cluster = make_cluster(settings={"default.replication.factor": 1, "min.insync.replicas": 1})
    cluster.create("t", replicas=1)
    done = cluster.command("drain", 3)
    assert "voters left: 2. Metadata changes stop with the loss of 1." in done and "add-node" in done, done
    assert sum(len(v) for role, v in voters(cluster).items() if role != "Observer") == 2


def test_cores_that_clients_see_as_brokers_are_their_node_to_the_commands(make_cluster):
    settings = {"core.endpoints": "true", "default.replication.factor": 2, "min.insync.replicas": 1}
    cluster = make_cluster(settings=settings, cores=2)
    cluster.create("t", replicas=2)
    told = AdminClient({"bootstrap.servers": f"127.0.0.1:{cluster.node(3).port}"}).list_topics("t", timeout=20)
    assert 100_003 in told.brokers
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(600):
        producer.produce("t", str(number), partition=number % 6)
    assert producer.flush(20) == 0

    held = sum(3 in [n % 100_000 for n in p.replicas] for p in told.topics["t"].partitions.values())
    lines = {line.split()[0]: line.split() for line in cluster.command("status").splitlines()[2:5]}
    assert sorted(lines) == ["1", "2", "3"] and int(lines["3"][-1]) == held > 0, lines
    # A request may name a node by the id of one of its cores.
    admin = cluster.admin()
    admin.create_topics([NewTopic("by-hand", 1, replica_assignment=[[100_003, 100_001]])])["by-hand"].result(10)
    cluster.wait_in_sync("by-hand", count=2)

    done = cluster.command("drain", 3)
    assert "has no replicas left" in done, done
    replicas = {n % 100_000 for t in ("t", "by-hand") for p in cluster.partitions(t).values() for n in p.replicas}
    assert replicas == {1, 2}


def test_a_drain_avoids_a_full_disk_and_is_refused_if_nothing_else_is_left(make_cluster):
    cluster = make_cluster(start=False)
    cluster.node(2).settings = {**cluster.node(2).settings, "disk.free.bytes.min": 1 << 50}
    cluster.start_all()
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 4, replica_assignment=[[3]] * 4)])["t"].result(10)
    admin.create_topics([NewTopic("pair", 1, replica_assignment=[[3, 1]])])["pair"].result(10)
    assert "on node 2, which has room for 0 MiB" in refused(cluster, "drain", 3)
    assert [p.replicas for p in cluster.partitions("t").values()] == [[3]] * 4
    admin.delete_topics(["pair"])["pair"].result(10)
    cluster.command("drain", 3)
    cluster.wait("node 1 has all", lambda: [p.replicas for p in cluster.partitions("t").values()] == [[1]] * 4)


def test_a_drain_outlasts_the_restart_of_its_broker(make_cluster):
    cluster = make_cluster()
    at = ["--bootstrap", cluster.bootstrap]
    place(cluster, "t", [3])
    millrace("produce", "t", *at, input=(b"x" * 100_000 + b"\n") * 20)
    millrace("config", "set", "broker", "default", "leader.replication.throttled.rate=1000", *at)
    used = cluster.node(1)
    with running_drain(SimpleNamespace(bootstrap=f"127.0.0.1:{used.port}"), 3) as drain:
        cluster.wait("the move begins", lambda: len(cluster.partitions("t")[0].replicas) == 2)
        used.kill()
        used.launch().wait_ready()
        millrace("config", "unset", "broker", "default", "leader.replication.throttled.rate", *at)
        printed, told = drain.communicate(timeout=90)
    assert drain.returncode == 0 and "node 3 has no replicas left" in printed, told
    assert 3 not in cluster.partitions("t")[0].replicas


def test_a_drain_skips_a_topic_that_is_deleted_after_its_survey(make_cluster):
    cluster = make_cluster()
    for topic in ("kept", "deleted"):
        place(cluster, topic, [3])
    deletions = []

    def delete_before_the_first_move(api_key):
        if api_key == ALTER_PARTITION_REASSIGNMENTS and not deletions:
            deletions.append(millrace("topic", "delete", "deleted", "--yes", "--bootstrap", cluster.bootstrap))

    with watching_requests(cluster.node(1).port, delete_before_the_first_move) as address:
        printed, _ = millrace("cluster", "drain", 3, "--bootstrap", address)
    assert deletions and b"node 3 has no replicas left" in printed
    assert 3 not in cluster.partitions("kept")[0].replicas


@contextlib.contextmanager
def watching_requests(port, watch):
    """The address of a proxy that calls `watch` with the API key of each request, before it passes the request on."""

    class Proxy(socketserver.StreamRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", port)) as broker, broker.makefile("rb") as responses:
                while size := self.rfile.read(4):
                    request = self.rfile.read(int.from_bytes(size))
                    watch(int.from_bytes(request[:2]))
                    broker.sendall(size + request)
                    size = responses.read(4)
                    self.wfile.write(size + responses.read(int.from_bytes(size)))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
