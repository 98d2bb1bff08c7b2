"""A partition spans as many racks as it can after every command, and `cluster status` names those
that do not, and damaged ones."""

import json
import signal
import subprocess

import pytest
from clients import produce_to_node
from conftest import BINARY
from exchanges import ask, fetch, find_coordinator

WEST = 3


@pytest.fixture
def cluster(make_cluster):
    """Nodes 1 and 2 in one rack, node 3 in another."""
    cluster = make_cluster(start=False, settings={"min.insync.replicas": 1, "offsets.topic.replication.factor": 2})
    for node in cluster.nodes:
        node.settings = {**node.settings, "broker.rack": "west" if node.number == WEST else "east"}
    cluster.start_all()
    return cluster


def millrace(node, *arguments):
    command = [BINARY, *map(str, arguments), "--bootstrap", f"127.0.0.1:{node.port}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def replicas(cluster, topic):
    described = millrace(cluster.node(1), "topic", "describe", topic, "--output", "json")
    return [partition["replicas"] for partition in json.loads(described.stdout)["partitions"]]


def in_one_rack(cluster, topic):
    return [nodes for nodes in replicas(cluster, topic) if WEST not in nodes]


def status(cluster):
    return json.loads(cluster.command("status", "--output", "json"))


def stop_west(cluster):
    cluster.node(WEST).signal(signal.SIGTERM)
    assert cluster.node(WEST).process.wait(30) == 0
    cluster.wait("it is down", lambda: status(cluster)["nodes"][WEST - 1]["address"] is None)


def test_a_rack_that_is_down_gets_its_replicas_of_new_partitions(cluster):
    stop_west(cluster)
    assert millrace(cluster.node(1), "topic", "create", "t", "--partitions", 6, "--replicas", 2).returncode == 0
    cluster.wait("a coordinator", lambda: ask(cluster.node(1), find_coordinator("g"))[0] == 0)
    assert in_one_rack(cluster, "t") == in_one_rack(cluster, "__consumer_offsets") == []
    assert produce_to_node(cluster.node(1), "t", 1) == []
    # Nor does a rebalance take them away.
    cluster.command("rebalance")
    assert in_one_rack(cluster, "t") == []
    assert status(cluster)["nodes"][WEST - 1]["rack"] == "west"
    cluster.node(WEST).launch().wait_ready()
    cluster.wait_in_sync("t", 2)


def test_fewer_replicas_and_more_keep_both_racks(cluster):
    cluster.create("t", 6, 3)
    for count in (2, 1, 2):
        assert millrace(cluster.node(1), "topic", "set-replicas", "t", "--replicas", count).returncode == 0
        assert {len(nodes) for nodes in replicas(cluster, "t")} == {count}
        assert count == 1 or in_one_rack(cluster, "t") == []


def test_the_number_of_replicas_is_not_changed_at_the_cost_of_a_rack_that_is_down(cluster):
    cluster.create("three", 1, 3)
    cluster.create("one", 1, 1)
    cluster.command("reassign", "one-0", "--to", 1)
    stop_west(cluster)
    for topic in ("three", "one"):
        before = replicas(cluster, topic)
        refused = millrace(cluster.node(1), "topic", "set-replicas", topic, "--replicas", 2)
        assert refused.returncode == 1 and f"needs a replica on node {WEST}" in refused.stderr, refused
        assert replicas(cluster, topic) == before


def test_a_partition_in_too_few_racks_is_named_and_a_rebalance_spreads_it(cluster):
    cluster.create("t", 3, 2)
    assert status(cluster)["too_few_racks"] == []
    moved = millrace(cluster.node(1), "cluster", "reassign", "t-1", "--to", "2,1")
    assert moved.returncode == 0 and "t-1 spans fewer racks than it could" in moved.stderr, moved
    assert status(cluster)["too_few_racks"] == [{"topic": "t", "partition": 1, "replicas": [2, 1]}]
    assert "in too few racks: t-1 on nodes 2,1" in cluster.command("status")
    cluster.command("rebalance")
    assert in_one_rack(cluster, "t") == status(cluster)["too_few_racks"] == []


def test_a_damaged_partition_is_named(cluster):
    cluster.create("t", 1, 1)
    cluster.command("reassign", "t-0", "--to", WEST)
    west = cluster.node(WEST)
    cluster.wait("its leader", lambda: cluster.partitions("t")[0].leader == WEST)
    line = subprocess.run([BINARY, "produce", "t", "--bootstrap", cluster.bootstrap], input=b"to be damaged", check=False)
    assert line.returncode == 0 and status(cluster)["damaged"] == []
    stop_west(cluster)
    (segment,) = (path for path in west.folder.glob("logs/*/0/*.segment") if b"to be damaged" in path.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(b"to be damaged", b"it is damaged"))
    west.launch().wait_ready()
    cluster.wait("a read finds the damage", lambda: ask(west, fetch("t", 0))[0] != 0 and status(cluster)["damaged"])
    # Another node than the one that knows of it.
    told = millrace(cluster.node(1), "cluster", "status")
    assert told.returncode == 3 and f"damaged: t-0 on node {WEST}" in told.stdout, told
    assert status(cluster)["damaged"] == [{"topic": "t", "partition": 0, "node": WEST}]
