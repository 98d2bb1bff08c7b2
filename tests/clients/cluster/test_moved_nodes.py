"""Nodes return at other cluster addresses, as pods and restored machines do."""

import signal

import pytest
from cluster import free_ports, produce_to_each_partition


def move(node):
    """Gives a stopped node another cluster address; the `--peers` of the others keep the old
    one."""
    new, old = free_ports(1)[0], node.cluster_port
    node.cluster_port = new
    node.peers = node.peers.replace(f"{node.number}@127.0.0.1:{old}", f"{node.number}@127.0.0.1:{new}")
    return old, new


def leader_of_quorum(cluster):
    return next(int(line.split()[0]) for line in cluster.command("status").splitlines() if line.split()[2:3] == ["leader"])


@pytest.mark.parametrize("which", ["a follower", "the leader"])
def test_a_node_that_moves_says_where_it_is(make_cluster, which):
    cluster = make_cluster(cores=2)
    cluster.create("t")
    produce_to_each_partition(cluster)
    leader = leader_of_quorum(cluster)
    node = cluster.node(leader if which == "the leader" else leader % 3 + 1)
    node.signal(signal.SIGTERM)
    assert node.process.wait(30) == 0
    move(node)
    node.launch().wait_ready()
    cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)

    # Restarted nodes with the old `--peers` find it at its registered address.
    for other in [n for n in cluster.nodes if n is not node]:
        other.kill()
        other.launch().wait_ready()
        cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)


def test_all_nodes_move_at_once(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    produce_to_each_partition(cluster)
    for node in cluster.nodes:
        node.kill()
    peers = cluster.peers
    for node in cluster.nodes:
        old, new = move(node)
        peers = peers.replace(f":{old}", f":{new}")
    for node in cluster.nodes:
        node.peers = peers
        node.launch()
    for node in cluster.nodes:
        node.wait_ready()
    cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)


def test_nodes_that_joined_later_move_one_after_the_other(make_cluster):
    cluster = make_cluster(count=1, settings={"default.replication.factor": 1, "min.insync.replicas": 1})
    for _ in range(2):
        cluster.add_node()
    cluster.create("t")
    # When node 1 starts again, only the last records of its metadata log say where the others are now.
    for number in (3, 1, 2, 3, 1):
        node = cluster.node(number)
        node.kill()
        move(node)
        node.launch().wait_ready()
        cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)
