"""`millrace cluster rebalance` and `reassign`: replicas move to other nodes while they serve."""

import json
import signal
import subprocess

from cluster import Load
from commands import millrace, refused
from confluent_kafka import Producer
from conftest import BINARY
from frozen_folders import PREVIOUS, needs_previous


def counts(cluster, topic, of=lambda p: p.replicas):
    """How often each node is named by the partitions of a topic."""
    nodes = [n for p in cluster.partitions(topic).values() for n in of(p)]
    return {n.number: nodes.count(n.number) for n in cluster.nodes}


def test_a_new_node_gets_its_share_under_load(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    cluster.create("wide", 12)
    load = Load(cluster, "t")
    cluster.add_node()
    planned = cluster.command("rebalance", "--dry-run")
    assert planned.count("wide-") >= 9 and "nodes 1,2,3 -> " in planned, planned
    assert counts(cluster, "wide")[4] == 0, "nothing was moved"
    assert "partitions were moved" in cluster.command("rebalance")
    assert set(counts(cluster, "wide").values()) == {9}
    assert set(counts(cluster, "wide", lambda p: p.replicas[:1]).values()) == {3}, "preferred leaders"
    assert counts(cluster, "t")[4] > 0
    cluster.wait("they lead", lambda: all(p.leader == p.replicas[0] for p in cluster.partitions("wide").values()))
    assert load.finish() > 100
    assert "nothing is to be moved" in cluster.command("rebalance")
    cluster.command("drain", 4)
    cluster.command("rebalance")
    assert counts(cluster, "wide")[4] == 0, "a drained node stays empty"


def test_new_topics_avoid_the_node_that_leads_the_traffic(make_cluster):
    cluster = make_cluster(settings={"replica.imbalance.check.interval.ms": 3_000})
    cluster.create("busy", 1, 1)
    busy = cluster.partitions("busy")[0].leader
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    leaders = []

    def is_avoided():
        producer.produce("busy", bytes(500_000))
        assert producer.flush(30) == 0
        name = f"t{len(leaders)}"
        cluster.create(name, 1, 1)
        leaders.append(cluster.partitions(name)[0].leader)
        return len(leaders) >= 25 and busy not in leaders[-25:]

    cluster.wait("new topics go to the other nodes", is_avoided, timeout=120)


def test_preferred_leaders_lead_again_after_a_restart(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 6)
    cluster.node(1).kill()
    others_lead = lambda: all(p.leader in (2, 3) for p in cluster.partitions("t").values())
    cluster.wait("others lead", others_lead)
    cluster.node(1).launch().wait_ready()
    cluster.wait_in_sync("t")
    assert others_lead()
    assert "are led by their preferred leader again" in cluster.command("rebalance")
    assert all(p.leader == p.replicas[0] for p in cluster.partitions("t").values())


def test_a_topic_gets_more_replicas_and_fewer(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 6, 1)
    load = Load(cluster, "t")
    set_replicas = lambda n: subprocess.run(
        [BINARY, "topic", "set-replicas", "t", "--replicas", str(n), "--bootstrap", cluster.bootstrap],
        capture_output=True, text=True, timeout=60,
    )
    assert set_replicas(3).stdout == "each partition of topic t has 3 replicas\n"
    assert counts(cluster, "t") == {1: 6, 2: 6, 3: 6}
    assert all(len(p.isrs) == 3 for p in cluster.partitions("t").values())
    assert "4 replicas need 4 nodes" in set_replicas(4).stderr
    assert set_replicas(2).returncode == 0
    assert set(counts(cluster, "t").values()) == {4}
    load.finish()


def test_a_cluster_without_a_quorum_says_so(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    assert "no leader" not in cluster.command("status")
    cluster.node(2).kill()
    cluster.node(3).kill()
    told = lambda: cluster.command("status")
    cluster.wait("it is told", lambda: "the metadata quorum has no leader" in told())
    status = json.loads(cluster.command("status", "--output", "json"))
    assert not status["has_quorum"] and len(status["degraded"]) == 6, status


def test_a_quorum_that_has_just_stopped_responding_is_not_reported_as_sound(make_cluster):
    cluster = make_cluster()
    nodes = json.loads(cluster.command("status", "--output", "json"))["nodes"]
    asked = cluster.node(next(node["node"] for node in nodes if node["quorum"] == "voter"))
    for node in cluster.nodes:
        if node is not asked:
            node.signal(signal.SIGSTOP)
    command = [BINARY, "cluster", "status", "--output", "json", "--bootstrap", f"127.0.0.1:{asked.port}"]
    done = subprocess.run(command, check=False, capture_output=True, timeout=60)
    status = json.loads(done.stdout)
    assert (done.returncode, status["has_quorum"]) == (3, False), status
    assert "leader" not in [node["quorum"] for node in status["nodes"]]


def test_one_partition_is_moved(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 2, 1)
    assert cluster.command("reassign", "t-1", "--to", "3,1") == "t-1 is on nodes 3,1\n"
    moved = cluster.partitions("t")[1]
    assert (moved.replicas, sorted(moved.isrs)) == ([3, 1], [1, 3])
    assert "t-1" in refused(cluster, "reassign", "t-1", "--to", "9")
    assert "it has 2" in refused(cluster, "reassign", "t-7", "--to", "1")
    wrong = subprocess.run([BINARY, "cluster", "reassign", "t", "--to", "1"], capture_output=True, text=True)
    assert wrong.returncode == 2 and "orders-3" in wrong.stderr


def test_a_fixed_placement_is_kept_and_any_other_gets_a_warning(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 3, 1)
    run = lambda command: millrace(*command.split(), "--bootstrap", cluster.bootstrap)
    assert "automatic" not in run("cluster reassign t-0 --to 1")[1]
    run("config set broker default auto.replica.rebalance.enable=true")
    remedy = run("cluster reassign t-1 --to 1")[1].split("may undo this placement. To keep it, run: millrace ")[1]
    run(remedy)
    for index in range(3):
        assert "automatic" not in run(f"cluster reassign t-{index} --to 1")[1]
    assert "nothing is to be moved" in cluster.command("rebalance")
    run("config unset topic t replica.placement.fixed")
    assert cluster.command("rebalance", "--dry-run").count("nodes 1 -> ") == 2


@needs_previous
def test_a_node_of_the_last_release_reports_its_full_disk(make_cluster):
    cluster = make_cluster(start=False)
    for node in cluster.nodes:
        node.binary = PREVIOUS
    cluster.node(3).settings = {**cluster.node(3).settings, "disk.free.bytes.min": 1 << 50}
    cluster.start_all()
    cluster.create("t", 1, 2)
    cluster.node(1).kill()
    cluster.node(1).binary = BINARY
    cluster.node(1).launch().wait_ready()
    at = ["--bootstrap", f"127.0.0.1:{cluster.node(1).port}"]
    assert b"- the disk of node 3 is full" in millrace("cluster", "status", "--strict", *at, code=3)[0]


def test_equal_numbers_of_replicas_are_balanced_by_their_bytes(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 9, 1)
    large = [index for index, partition in cluster.partitions("t").items() if partition.replicas == [1]]
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for index in large * 4:
        producer.produce("t", bytes(500_000), partition=index)
    assert producer.flush(30) == 0
    moves = json.loads(cluster.command("rebalance", "--output", "json"))["moves"]
    assert 4_000_000 <= sum(move["bytes"] for move in moves) < 5_000_000
    assert sorted(cluster.partitions("t")[index].replicas for index in large) == [[1], [2], [3]]
    assert "nothing is to be moved" in cluster.command("rebalance")
