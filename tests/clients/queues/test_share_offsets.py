"""The offsets of share groups and their durable state: request by request, with Kafka's tools, under
ACLs, and through kills."""

import json

import pytest
from acls import CLUSTER_DENIED, GROUP_DENIED, TOPIC_DENIED, Secured, wait_for_audit
from conftest import Broker
from group_requests import LEAVE, ShareMember, settle
from kafka_tools import TOOLS, needs_java, run
from share_offsets import SETTINGS, Offsets, Worker
from share_requests import ACCEPT, REJECT, RELEASE
from transaction_requests import OK, batch, unique, wait

STATE = "__share_group_state"
UNKNOWN = "UNKNOWN_TOPIC_OR_PARTITION"


@pytest.fixture(scope="module")
def broker():
    broker = Broker(settings=SETTINGS).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def client(broker):
    client = Offsets(broker.bootstrap)
    yield client
    client.close()


def half_done(client, **options):
    """A group and a topic of ten records, of which 0, 1, 4 and 5 are finished."""
    group, topic = unique("group"), client.filled(**options)
    assert client.alter(group, {(topic, 0): 0}) == {(topic, 0): OK}
    worker = Worker(client, group, topic)
    assert worker.offsets() == list(range(10))
    worker.settle(dict.fromkeys(range(10), RELEASE) | {0: ACCEPT, 1: ACCEPT, 4: ACCEPT, 5: REJECT})
    wait("the dead letter is stored", lambda: client.offsets(group)[topic, 0] == (2, 6))
    return group, topic, worker


def test_offsets_are_described_with_their_lag_and_reset_under_a_leader_that_has_them_cached(client):
    group, topic, worker = half_done(client, partitions=2)
    assert client.offsets(group) == {(topic, 0): (2, 6), (topic, 1): (-1, -1)}
    named = client.offsets(group, {topic: [0, 1, 7, -1], "absent": [0]})
    assert named == {(topic, 0): (2, 6)} | dict.fromkeys([(topic, 1), (topic, 7), (topic, -1), ("absent", 0)], (-1, -1))
    assert client.alter(group, {(topic, 0): 1, (topic, 1): 0}) == {(topic, 0): OK, (topic, 1): OK}
    assert client.offsets(group) == {(topic, 0): (1, 9), (topic, 1): (0, 0)}
    assert worker.offsets() == list(range(1, 10))


def test_deleted_offsets_stay_deleted_and_leave_other_topics_alone(client):
    group, topic, _ = half_done(client)
    other, unused = client.create(1), client.create(1)
    assert client.alter(group, {(other, 0): 0}) == {(other, 0): OK}
    assert client.delete_offsets(group, topic, topic, unused, "absent") == {topic: OK, unused: UNKNOWN, "absent": UNKNOWN}
    assert [client.offsets(group), client.offsets(group, {topic: [0]})] == [{(other, 0): (0, 0)}, {(topic, 0): (-1, -1)}]
    assert client.delete_group(group) == OK
    assert [client.offsets(group), client.offsets(group, {other: [0]})] == [{}, {(other, 0): (-1, -1)}]


def test_what_cannot_be_changed_is_refused(client):
    group, topic = unique("group"), client.filled(partitions=2)
    wrong = {(topic, 0): 3, (topic, 1): -1, (topic, 2): 0, (topic, -1): 0, ("absent", 0): 0}
    assert list(client.alter(group, wrong).values()) == [OK, "INVALID_REQUEST", UNKNOWN, UNKNOWN, UNKNOWN]
    assert [client.alter("", {(topic, 0): 0}), client.offsets(""), client.delete_offsets("", topic)] == ["INVALID_GROUP_ID"] * 3
    assert client.delete_offsets("absent", topic) == "GROUP_ID_NOT_FOUND"
    classic = unique("classic")
    assert client.commit(classic, topic, 5) == OK
    assert [client.delete_offsets(classic, topic), client.offsets(classic)] == ["GROUP_ID_NOT_FOUND", {}]

    member = ShareMember(client, group, SubscribedTopicNames=[topic])
    settle([member], [2])
    assert [client.alter(group, {(topic, 0): 0}), client.delete_offsets(group, topic)] == ["NON_EMPTY_GROUP"] * 2
    assert client.offsets(group)[topic, 0] == (3, 7)
    assert [member.send(MemberEpoch=LEAVE), client.alter(group, {(topic, 0): 0})] == [OK, {(topic, 0): OK}]


def test_the_state_topic_is_found_by_share_keys_and_written_only_by_brokers(client):
    key = client.state_key("a:b", client.create())
    wait("the key has a coordinator", lambda: client.find_state(key) == (OK, 0))
    assert [client.find_state(key, 5), client.find_state("a:b")] == [("INVALID_REQUEST", -1)] * 2
    assert client.produce(STATE, 0, batch(["forged"])) == "INVALID_TOPIC_EXCEPTION"


@needs_java
def test_kafkas_command_manages_the_offsets_and_its_formatter_reads_the_state(client, broker):
    group, topic, _ = half_done(client)
    server = ("--bootstrap-server", broker.bootstrap)

    def command(*arguments):
        return run(TOOLS + "consumer.group.ShareGroupCommand", *server, *arguments)

    def described():
        header, *rows = (line.split() for line in command("--describe", "--group", group).splitlines() if line)
        return [(row[header.index("START-OFFSET")], row[header.index("LAG")]) for row in rows]

    assert group in command("--list").split()
    assert described() == [("2", "6")]
    command("--reset-offsets", "--group", group, "--topic", topic, "--to-latest", "--execute")
    assert described() == [("10", "0")]
    assert "Successful" in command("--delete-offsets", "--group", group, "--topic", topic)
    command("--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    assert described() == [("0", "10")]

    def written():
        return sum(client.offset_at(STATE, -1, False, partition) for partition in range(3))

    # The coordinator removes the state of a deleted topic.
    before = written()
    client.delete(topic)
    wait("the state is removed", lambda: written() > before)
    assert "successful" in command("--delete", "--group", group)

    printed = run(TOOLS + "consumer.ConsoleConsumer", *server, "--topic", STATE, "--from-beginning", "--max-messages", written(),
                  "--formatter", TOOLS + "consumer.group.share.ShareGroupStateMessageFormatter")
    history, rest = [], printed[printed.index("{"):]
    while rest.startswith("{"):
        record, end = json.JSONDecoder().raw_decode(rest)
        if record["key"]["data"]["groupId"] == group:
            history.append((record["key"]["type"], record["value"] and record["value"]["data"]))
        rest = rest[end:].lstrip()
    # A partition without state is initialized first, and then reset.
    assert [value and value["startOffset"] for kind, value in history if kind == 0] == [-1, 0, 10, None, -1, 0, None], printed
    # The rejected record is archived by a second update, once it has its dead letter.
    updates = [value for kind, value in history if kind == 1 and value["stateBatches"]]
    runs = [[(b["firstOffset"], b["lastOffset"], b["deliveryState"], b["deliveryCount"]) for b in u["stateBatches"]] for u in updates]
    assert [(update["startOffset"], update["deliveryCompleteCount"]) for update in updates] == [(2, 1), (2, 2)]
    assert runs == [[(2, 3, 0, 1), (4, 4, 2, 1), (5, 5, 3, 1), (6, 9, 0, 1)], [(5, 5, 4, 1)]]


def test_offsets_need_the_rights_that_kafka_asks_for(make_broker, tmp_path):
    secured = Secured(make_broker, tmp_path)
    admin, alice = (Offsets(secured.broker.bootstrap, client.login) for client in (secured.admin, secured.alice))
    both = {("t", 0): 0, ("secret", 0): 0}
    assert admin.alter("jobs", both) == dict.fromkeys(both, OK)
    assert alice.find_state(admin.state_key("jobs", "t")) == (CLUSTER_DENIED, -1)
    alice.stay_with(secured.broker.port)
    assert [alice.offsets("jobs"), alice.alter("jobs", both), alice.delete_offsets("jobs", "t")] == [GROUP_DENIED] * 3

    secured.allow("read", "--group", "jobs")
    secured.allow("describe", "--topic", "t")
    assert alice.offsets("jobs") == {("t", 0): (0, 0), ("t", 1): (-1, -1)}
    assert alice.offsets("jobs", {"secret": [0], "t": [0]}) == {("t", 0): (0, 0), ("secret", 0): TOPIC_DENIED}
    assert alice.alter("jobs", both) == dict.fromkeys(both, TOPIC_DENIED)
    secured.allow("read", "--topic", "t")
    assert alice.alter("jobs", dict.fromkeys(both, 4)) == {("t", 0): OK, ("secret", 0): TOPIC_DENIED}
    assert alice.delete_offsets("jobs", "t") == GROUP_DENIED
    secured.allow("delete", "--group", "jobs")
    assert alice.delete_offsets("jobs", "t", "secret") == {"t": OK, "secret": TOPIC_DENIED}
    assert admin.offsets("jobs") == {("secret", 0): (0, 0), ("secret", 1): (-1, -1)}
    wait_for_audit(secured.audit, principal="User:alice", resource="GROUP", name="jobs", operation="DELETE", allowed=True)


def test_state_outlives_its_coordinator_and_then_the_whole_cluster(make_cluster):
    cluster = make_cluster(settings=SETTINGS)
    client = Offsets(cluster.bootstrap)
    group, topic, _ = half_done(client)
    error, coordinator = client.find_state(client.state_key(group, topic))
    assert error == OK
    cluster.node(coordinator).kill()
    wait("the next coordinator has the state", lambda: client.offsets(group) == {(topic, 0): (2, 6)})
    worker = Worker(client, group, topic)
    assert worker.offsets() == [2, 3, 6, 7, 8, 9]
    worker.settle({2: ACCEPT, 8: ACCEPT})

    for node in cluster.nodes:
        node.kill()
    cluster.start_all()
    wait("the state is loaded", lambda: client.offsets(group) == {(topic, 0): (3, 4)})
    assert Worker(client, group, topic).offsets() == [3, 6, 7, 9]
