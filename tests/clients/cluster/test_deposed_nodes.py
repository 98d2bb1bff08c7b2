"""A node that is paused or cut off does not answer from state that another node has taken over.
tests/simulation/scenarios/leases.rs has the other cases."""

import signal

import pytest
from clients import produce_to_node
from confluent_kafka import ElectionType
from exchanges import (
    ask, commit, committed, delete_records, end_of_epoch, fetch, find_coordinator, heartbeat, latest_offset, producers,
)
from frames import answer, connect

NOT_LEADER_OR_FOLLOWER, NOT_COORDINATOR = 6, 16


@pytest.fixture
def led(make_cluster):
    """A cluster, the node that coordinates group `g` and leads `orders`, and the others."""
    cluster = make_cluster(settings={"offsets.topic.num.partitions": 1})
    cluster.wait("a coordinator", lambda: ask(cluster.node(1), find_coordinator("g"))[0] == 0)
    node = cluster.node(ask(cluster.node(1), find_coordinator("g"))[1])
    others = [other for other in cluster.nodes if other is not node]
    cluster.create("orders", partitions=1)
    cluster.command("reassign", "orders-0", "--to", ",".join(str(n.number) for n in [node, *others]))
    admin = cluster.admin()
    admin.elect_leaders(ElectionType.PREFERRED).result(20)
    cluster.wait("the leader", lambda: cluster.partitions("orders")[0].leader == node.number)
    cluster.wait_in_sync("__consumer_offsets")
    assert produce_to_node(node, "orders", 10) == []
    cluster.wait("a commit", lambda: ask(node, commit("g", "orders", 10))[0] == 0)
    return cluster, node, others


def test_requests_that_waited_during_a_pause_are_refused(led):
    cluster, node, (other, _) = led
    exchanges = {
        "OffsetFetch": (committed("g", "orders"), NOT_COORDINATOR),
        "Heartbeat": (heartbeat("g"), NOT_COORDINATOR),
        "ListOffsets": (latest_offset("orders"), NOT_LEADER_OR_FOLLOWER),
        "Fetch beyond the old end": (fetch("orders", 15), NOT_LEADER_OR_FOLLOWER),
        "Fetch at the old end": (fetch("orders", 10), NOT_LEADER_OR_FOLLOWER),
        "OffsetForLeaderEpoch": (end_of_epoch("orders"), NOT_LEADER_OR_FOLLOWER),
        "DeleteRecords": (delete_records("orders", 15), NOT_LEADER_OR_FOLLOWER),
        "DescribeProducers": (producers("orders"), NOT_LEADER_OR_FOLLOWER),
    }
    connections = {name: connect(node) for name in exchanges}
    for connection in connections.values():
        connection.sendall(heartbeat("g")[0])
        answer(connection)
    node.signal(signal.SIGSTOP)
    cluster.wait("another coordinator", lambda: ask(other, find_coordinator("g"))[1] not in (-1, node.number))
    successor = cluster.node(ask(other, find_coordinator("g"))[1])
    cluster.wait("a commit", lambda: ask(successor, commit("g", "orders", 20))[0] == 0)
    assert produce_to_node(other, "orders", 10) == []
    for name, ((asked, _), _) in exchanges.items():
        connections[name].sendall(asked)
    node.signal(signal.SIGCONT)
    errors = {name: parse(answer(connections[name]))[0] for name, ((_, parse), _) in exchanges.items()}
    assert errors == {name: error for name, (_, error) in exchanges.items()}
