"""The versions that Kafka 4.4 adds to older APIs, and the features in ApiVersions."""

import re
import struct

import pytest
from cluster import Node, free_ports
from commands import shown
from frames import answer, connect, request
from kafka_tools import TOOLS, needs_java, run

API_VERSIONS, DELETE_GROUPS, ADD_RAFT_VOTER = 18, 42, 80
REQUEST_TIMED_OUT, INVALID_REQUEST, GROUP_ID_NOT_FOUND, REBOOTSTRAP_REQUIRED = 7, 42, 69, 129
NO_TAGS = b"\0"


def compact(text):
    return b"\0" if text is None else bytes([len(text) + 1]) + text.encode()


def ask(broker, key, version, body):
    """The response to a request of a flexible version, without its correlation id."""
    with connect(broker) as connection:
        connection.sendall(request(key, version, NO_TAGS + body + NO_TAGS))
        return answer(connection)[4:]


def greet(broker, cluster_id, node_id):
    body = compact("test") + compact("1") + compact(cluster_id) + struct.pack(">i", node_id)
    return struct.unpack_from(">h", ask(broker, API_VERSIONS, 5, body))[0]


@pytest.mark.parametrize(("cluster_id", "node_id", "code"), [
    (None, -1, 0),
    ("ours", 0, 0),
    # The id of its second core, with `core.endpoints`.
    ("ours", 100_000, 0),
    ("ours", 1, REBOOTSTRAP_REQUIRED),
    ("another", 0, REBOOTSTRAP_REQUIRED),
    ("ours", -1, INVALID_REQUEST),
    (None, 0, INVALID_REQUEST),
])
def test_a_client_that_has_reached_another_broker_than_it_expects_is_told(broker, cluster_id, node_id, code):
    if cluster_id == "ours":
        cluster_id = shown(broker, "cluster", "status")["cluster_id"]
    assert greet(broker, cluster_id, node_id) == code


def test_ranges_of_features_that_begin_at_0_are_left_out_of_version_3(broker):
    mentions = [ask(broker, API_VERSIONS, v, compact("test") + compact("1")).count(b"transaction.version") for v in (3, 4)]
    assert mentions == [1, 2], "finalized in both, supported in version 4"


@needs_java
def test_kafka_features_shows_the_transaction_version_and_cannot_lower_it(broker):
    features = [TOOLS + "FeatureCommand", "--bootstrap-server", broker.bootstrap]
    described = run(*features, "describe")
    assert re.search(r"transaction.version.*SupportedMaxVersion: 2.*FinalizedVersionLevel: 2", described), described
    assert re.search(r"group.version.*SupportedMaxVersion: 1.*FinalizedVersionLevel: 1", described), described
    assert re.search(r"share.version.*SupportedMaxVersion: 2.*FinalizedVersionLevel: 2", described), described
    assert re.search(r"streams.version.*SupportedMaxVersion: 1.*FinalizedVersionLevel: 1", described), described
    run(*features, "upgrade", "--feature", "transaction.version=2")
    assert "does not go down" in run(*features, "downgrade", "--feature", "transaction.version=1", check=False)


def test_delete_groups_says_why_it_fails(broker):
    response = ask(broker, DELETE_GROUPS, 3, b"\2" + compact("nobody"))
    _, result = response.split(compact("nobody"), 1)
    code, length = struct.unpack_from(">hB", result)
    assert code == GROUP_ID_NOT_FOUND and b"group" in result[3:2 + length].lower()


def test_add_raft_voter_waits_for_the_new_voter_only_if_asked_to(make_cluster):
    cluster = make_cluster(count=1)
    first, (port, cluster_port) = cluster.node(1), free_ports(2)
    second = Node(2, cluster.dir / "2", port, cluster_port, f"{cluster.peers},2@127.0.0.1:{cluster_port}", first.settings, 1)
    cluster.nodes.append(second)
    second.launch().wait_ready().kill()
    # The status shows a node as down as soon as it is suspected.
    cluster.wait("node 2 is fenced", lambda: "fencing a broker" in first.log_text() and " down " in cluster.command("status"))

    def add(waits):
        body = compact(None) + struct.pack(">ii", 200, 2) + bytes(16) + b"\1" + bytes([waits])
        return struct.unpack_from(">h", ask(first, ADD_RAFT_VOTER, 1, body), 5)[0]

    assert (add(waits=False), add(waits=True)) == (0, REQUEST_TIMED_OUT)
    second.launch().wait_ready()
    cluster.wait("node 2 votes", lambda: "learner" not in cluster.command("status"))
