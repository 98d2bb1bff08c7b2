"""A node that is paused or cut off does not answer from state that another node has taken over."""

import signal
import time

import pytest
from clients import produce_to_node
from confluent_kafka import ElectionType
from exchanges import (
    ask, commit, committed, delete_records, end_of_epoch, fetch, find_coordinator, heartbeat, latest_offset,
    list_groups, producers,
)
from frames import answer, connect

NOT_LEADER_OR_FOLLOWER, LOAD_IN_PROGRESS, NOT_COORDINATOR, UNKNOWN_MEMBER_ID = 6, 14, 16, 25
# Longer than a lease with the default broker.session.timeout.ms.
BEYOND_THE_LEASE = 3


@pytest.fixture
def led(make_cluster):
    """A cluster, the node that coordinates group `g` and leads `orders` and `single`, and the others."""
    cluster = make_cluster(settings={"offsets.topic.num.partitions": 1})
    cluster.wait("a coordinator", lambda: ask(cluster.node(1), find_coordinator("g"))[0] == 0)
    node = cluster.node(ask(cluster.node(1), find_coordinator("g"))[1])
    others = [other for other in cluster.nodes if other is not node]
    cluster.create("orders", partitions=1)
    cluster.create("single", partitions=1, replicas=1)
    cluster.command("reassign", "orders-0", "--to", ",".join(str(n.number) for n in [node, *others]))
    cluster.command("reassign", "single-0", "--to", node.number)
    admin = cluster.admin()
    admin.elect_leaders(ElectionType.PREFERRED).result(20)
    cluster.wait("the leader", lambda: cluster.partitions("orders")[0].leader == node.number)
    cluster.wait_in_sync("__consumer_offsets")
    assert produce_to_node(node, "orders", 10) == produce_to_node(node, "single", 10) == []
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


def test_a_node_that_hears_nobody_serves_only_what_no_other_can_take_over(led):
    cluster, node, others = led
    for other in others:
        other.signal(signal.SIGSTOP)
    time.sleep(BEYOND_THE_LEASE)
    assert ask(node, committed("g", "orders"))[0] == NOT_COORDINATOR
    assert ask(node, heartbeat("g"))[0] == NOT_COORDINATOR
    assert ask(node, list_groups())[0] == LOAD_IN_PROGRESS
    for exchange in (latest_offset("orders"), fetch("orders", 0), end_of_epoch("orders"), producers("orders")):
        assert ask(node, exchange)[0] == NOT_LEADER_OR_FOLLOWER
    assert len(produce_to_node(node, "orders", 1, acks=1, **{"message.timeout.ms": 2000})) == 1
    assert ask(node, latest_offset("single")) == ask(node, fetch("single", 0)) == (0, 10)
    assert produce_to_node(node, "single", 1, acks=1) == []

    for other in others:
        other.signal(signal.SIGCONT)
    cluster.wait("a leader", lambda: (0, 10) in [ask(n, latest_offset("orders")) for n in cluster.nodes])
    cluster.wait("a coordinator", lambda: (0, 10) in [ask(n, committed("g", "orders")) for n in cluster.nodes])


def test_a_leader_that_is_alone_in_sync_acknowledges_nothing_if_any_replica_may_be_elected(led):
    cluster, node, (follower, third) = led
    cluster.create("loose", 1, 2, **{"min.insync.replicas": "1", "unclean.leader.election.enable": "true"})
    cluster.command("reassign", "loose-0", "--to", f"{node.number},{follower.number}")
    follower.signal(signal.SIGSTOP)
    cluster.wait("it is alone", lambda: cluster.partitions("loose")[0].isrs == [node.number])
    assert produce_to_node(node, "loose", 1) == []
    third.signal(signal.SIGSTOP)
    time.sleep(BEYOND_THE_LEASE)
    assert len(produce_to_node(node, "loose", 1, **{"message.timeout.ms": 2000})) == 1


def test_a_node_that_sees_the_others_die_goes_on_serving_reads(led):
    _, node, others = led
    # The liveness connections must have existed for a second.
    time.sleep(1.2)
    for other in others:
        other.kill()
    time.sleep(2 * BEYOND_THE_LEASE)
    assert ask(node, committed("g", "orders")) == ask(node, latest_offset("orders")) == (0, 10)
    assert ask(node, heartbeat("g"))[0] == UNKNOWN_MEMBER_ID


def test_the_death_of_those_that_took_over_does_not_bring_a_leadership_back(led):
    cluster, node, others = led
    time.sleep(1.2)
    node.signal(signal.SIGSTOP)
    cluster.wait("another leader", lambda: cluster.partitions("orders")[0].leader != node.number)
    assert produce_to_node(others[0], "orders", 10) == []
    for other in others:
        other.kill()
    node.signal(signal.SIGCONT)
    time.sleep(BEYOND_THE_LEASE)
    assert ask(node, latest_offset("orders"))[0] == NOT_LEADER_OR_FOLLOWER
