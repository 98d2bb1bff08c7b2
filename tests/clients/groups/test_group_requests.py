"""Consumer groups (KIP-848) and the membership of share groups, request by request: what is
refused, with which error, and what the other group APIs say of them.

With `--apache-kafka` the tests that take `client` run against Apache Kafka, which is the source of
their errors.
"""

import pathlib
import time

import pytest
from commands import run
from conftest import SOAK, Broker
from group_requests import APIS, JOIN, LEAVE, LEAVE_FOR_NOW, GroupClient, Member, ShareMember, settle
from kafka.protocol.consumer import OffsetDeleteRequest
from kafka_tools import apache_kafka
from logins import ADMIN, AUTHORIZER, command_config, start
from logins import client as client_settings
from transaction_requests import COMMIT, ERRORS, GROUP, OK, Writer, unique, wait

SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 2,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "group.initial.rebalance.delay.ms": 0,
    **{f"group.{kind}.assignment.interval.ms": 0 for kind in ("consumer", "share")},
    **{f"group.{kind}.max.size": 3 for kind in ("consumer", "share")},
}
INVALID, NOT_FOUND, UNKNOWN = "INVALID_REQUEST", "GROUP_ID_NOT_FOUND", "UNKNOWN_MEMBER_ID"
FENCED, STALE = "FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH"
KINDS = pytest.mark.parametrize("kind", [Member, ShareMember], ids=["consumer", "share"])
DESCRIBE = {Member: "ConsumerGroupDescribe", ShareMember: "ShareGroupDescribe"}


@pytest.fixture(scope="module")
def bootstrap(pytestconfig, tmp_path_factory):
    if pytestconfig.getoption("apache_kafka"):
        with apache_kafka(tmp_path_factory.mktemp("kafka"), SETTINGS) as address:
            yield address
    else:
        broker = Broker(settings=SETTINGS).start()
        yield broker.bootstrap
        assert broker.stop() == 0, broker.log_text()
        broker.cleanup()


@pytest.fixture
def client(bootstrap):
    client = GroupClient(bootstrap)
    yield client
    client.close()


@pytest.fixture
def topic(client):
    return client.create(4)


@pytest.fixture
def group():
    return unique("group")


def alone(kind, client, group, topic, **fields):
    member = kind(client, group, SubscribedTopicNames=[topic], **fields)
    settle([member], [4])
    return member


def join_classic(client, group, protocol_type="connect"):
    fields = {"GroupId": group, "SessionTimeoutMs": 30_000, "RebalanceTimeoutMs": 30_000, "ProtocolType": protocol_type}
    return client.to_group(group, "JoinGroup", 9, GroupInstanceId="classic", Protocols=[{"Name": "p"}], **fields)


def test_a_partition_moves_only_after_its_owner_has_given_it_up(client, group, topic):
    first = alone(Member, client, group, topic)
    everything = first.usual_fields()
    second = Member(client, group, SubscribedTopicNames=[topic]).joined()
    wait("the first is told to revoke", lambda: first.beat(**everything) == OK and len(first.partitions()) == 2)
    assert [first.beat(**everything), second.beat(), second.owned] == [OK, OK, {}]
    assert client.described(group).GroupState == "Reconciling"
    settle([first, second], [2, 2])
    assert first.beat(MemberEpoch=LEAVE) == OK and first.epoch == LEAVE
    settle([second], [4])


@KINDS
def test_malformed_heartbeats_are_refused_and_make_no_group(client, group, topic, kind):
    member = kind(client, group, SubscribedTopicNames=[topic])
    cases = [{"GroupId": ""}, {"GroupId": " "}, {"MemberId": ""}, {"RackId": ""}, {"MemberEpoch": -3}, {"SubscribedTopicNames": None}]
    if kind is Member:
        owned = [{"TopicId": client.topic_id(topic), "Partitions": [0]}]
        cases += [{"InstanceId": ""}, {"RebalanceTimeoutMs": -1}, {"TopicPartitions": None}, {"TopicPartitions": owned}]
    else:
        cases += [{"SubscribedTopicNames": []}, {"MemberId": "m" * 37}]
    for fields in [*cases, {"MemberEpoch": LEAVE_FOR_NOW}]:
        assert member.send(**fields) == INVALID, fields
    assert [member.send(MemberEpoch=epoch) for epoch in (1, LEAVE)] == [NOT_FOUND] * 2
    assert client.described(group, DESCRIBE[kind]) == NOT_FOUND


def test_unknown_assignors_and_invalid_patterns_are_refused(client, group, topic):
    member = Member(client, group, SubscribedTopicNames=[topic])
    assert member.send(ServerAssignor="cooperative-sticky") == "UNSUPPORTED_ASSIGNOR"
    assert "uniform" in client.response.ErrorMessage
    for pattern in ["(", "a)(b", "(?=a)b", r"(a)\1", "a{1001}"]:
        assert member.send(SubscribedTopicRegex=pattern) == "INVALID_REGULAR_EXPRESSION", pattern
    assert client.described(group) == NOT_FOUND
    settle([member], [4])
    assert member.send(SubscribedTopicRegex="[") == "INVALID_REGULAR_EXPRESSION"
    settle([member], [4])


def helper_seconds(broker):
    """The CPU time of the shards' helper threads."""
    threads = [path for path in pathlib.Path(f"/proc/{broker.pid}/task").iterdir() if "-helper" in (path / "comm").read_text()]
    assert threads
    return sum(int((path / "schedstat").read_text().split()[0]) for path in threads) / 1e9


def test_a_large_assignment_is_computed_off_the_shard(make_broker):
    broker = make_broker(settings={**SETTINGS, "cores": 1})
    client = GroupClient(broker.bootstrap)
    topic = client.create(4)

    def helper_seconds_for(count):
        # Subscribed names count towards its size as partitions do.
        group, names = unique("group"), [topic, *(f"absent-{number}" for number in range(count))]
        members = [Member(client, group, SubscribedTopicNames=names) for _ in range(2)]
        before = helper_seconds(broker)
        settle(members, [2, 2])
        return helper_seconds(broker) - before

    # Checkpoints use the helper threads now and then, so the least of several rounds counts.
    small, large = (min(helper_seconds_for(count) for _ in range(4)) for count in (2_000, 6_000))
    assert small == 0 < large
    client.close()


def test_version_0_gets_its_member_id_from_the_broker(client, group, topic):
    member = Member(client, group, SubscribedTopicNames=[topic])
    assert member.beat(version=0, MemberId="") == OK
    assert client.response.MemberId == member.id
    assert [m.MemberId for m in client.described(group).Members] == [member.id]
    settle([member], [4])


@KINDS
def test_stale_and_future_epochs_are_fenced_and_the_member_can_join_again(client, group, topic, kind):
    member = alone(kind, client, group, topic)
    old = member.epoch
    for partitions in (5, 6):
        client.grow(topic, partitions)
        settle([member], [partitions])
    assert [member.send(MemberEpoch=epoch) for epoch in (old, member.epoch + 1)] == [FENCED] * 2
    assert member.send(MemberId="stranger") == UNKNOWN
    member.epoch, member.owned = JOIN, {}
    settle([member], [6])
    client.delete(topic)
    settle([member], [0])


@KINDS
def test_a_full_group_takes_no_more_members(client, group, topic, kind):
    members = [kind(client, group, SubscribedTopicNames=[topic]).joined() for _ in range(3)]
    late = kind(client, group, SubscribedTopicNames=[topic])
    assert late.beat() == "GROUP_MAX_SIZE_REACHED"
    assert [members[0].beat(), members[1].beat(MemberEpoch=LEAVE), late.beat()] == [OK] * 3


def test_a_static_member_keeps_its_partitions_while_it_restarts(client, group, topic):
    first, other = (Member(client, group, SubscribedTopicNames=[topic], InstanceId=name) for name in "ab")
    settle([first, other], [2, 2])
    second = Member(client, group, SubscribedTopicNames=[topic], InstanceId="a")
    assert second.beat() == "UNRELEASED_INSTANCE_ID"
    assert first.send(InstanceId="a", MemberEpoch=LEAVE_FOR_NOW) == OK
    epoch = other.epoch
    settle([second, other], [2, 2])
    assert (second.owned, other.epoch) == (first.owned, epoch)
    assert first.send(InstanceId="a") == "FENCED_INSTANCE_ID"


def test_an_id_has_one_type(client, topic):
    consumer, share, classic = (unique(name) for name in ("consumer", "share", "classic"))
    alone(Member, client, consumer, topic)
    alone(ShareMember, client, share, topic)
    assert join_classic(client, classic) == OK
    for kind, others in [(Member, [share, classic]), (ShareMember, [consumer, classic])]:
        for group in others:
            assert kind(client, group, SubscribedTopicNames=[topic]).beat() == NOT_FOUND, group
            assert client.described(group, DESCRIBE[kind]) == NOT_FOUND, group
    for group in (consumer, share):
        assert join_classic(client, group) == "INCONSISTENT_GROUP_PROTOCOL", group
        assert client.to_group(group, "DescribeGroups", 6, lambda told: told.Groups[0].ErrorCode, Groups=[group]) == NOT_FOUND
    assert client.commit(share, topic, 1) == NOT_FOUND
    listed = client.listed()
    assert [listed[consumer], listed[share]] == [("consumer", "consumer", "Stable"), ("share", "share", "Stable")]
    assert listed[classic][:2] == ("classic", "connect")
    assert {consumer, share, classic} & set(client.listed(TypesFilter=["Share"])) == {share}
    assert {consumer, share} & set(client.listed(TypesFilter=["consumer"], StatesFilter=["STABLE"])) == {consumer}


@KINDS
def test_a_group_is_described_and_deleted_once_it_is_empty(client, group, topic, kind):
    member = alone(kind, client, group, topic, RackId="east")
    told = client.described(group, DESCRIBE[kind], IncludeAuthorizedOperations=True)
    assert (told.GroupState, told.GroupEpoch, told.AssignmentEpoch) == ("Stable", member.epoch, member.epoch)
    assert (told.AssignorName, told.AuthorizedOperations) == ("uniform" if kind is Member else "simple", 3400)
    [one] = told.Members
    assert (one.MemberId, one.MemberEpoch, one.RackId, one.SubscribedTopicNames) == (member.id, member.epoch, "east", [topic])
    assert (one.ClientId, one.ClientHost) == ("c", "/127.0.0.1")
    for assignment in [one.Assignment, one.TargetAssignment] if kind is Member else [one.Assignment]:
        assert [(t.TopicName, sorted(t.Partitions)) for t in assignment.TopicPartitions] == [(topic, [0, 1, 2, 3])]
    assert client.delete_group(group) == "NON_EMPTY_GROUP"
    assert member.beat(MemberEpoch=LEAVE) == OK
    assert client.described(group, DESCRIBE[kind]).GroupState == "Empty"
    assert [client.delete_group(group), client.described(group, DESCRIBE[kind])] == [OK, NOT_FOUND]
    alone(Member if kind is ShareMember else ShareMember, client, group, topic)


def test_commits_and_fetches_of_offsets_check_the_member_epoch(client, group, topic):
    assert client.commit(group, topic, 1) == OK
    member = alone(Member, client, group, topic)
    assert client.committed(group, topic) == 1, "offsets survive the change of type"
    old = member.epoch
    client.grow(topic, 5)
    settle([member], [5])
    assert client.commit(group, topic, 2, member.id, member.epoch) == OK
    assert client.commit(group, topic, 3, member.id, old) == OK, "it had the partition in that epoch (KIP-1251)"
    assert client.commit(group, topic, 9, member.id, old, partition=4) == STALE
    assert client.commit(group, topic, 9, member.id, member.epoch + 1) == STALE
    assert client.commit(group, topic, 9, member.id, member.epoch, version=8) == "UNSUPPORTED_VERSION"
    assert [client.commit(group, topic, 9, "stranger", member.epoch), client.commit(group, topic, 9)] == [UNKNOWN] * 2
    asked = [(member.id, member.epoch), (member.id, member.epoch + 1), ("stranger", member.epoch)]
    assert [client.committed(group, topic, *caller) for caller in asked] == [3, STALE, UNKNOWN]

    writer = Writer(client, 2).started()
    for epoch, error in [(member.epoch + 1, "ILLEGAL_GENERATION"), (member.epoch, OK)]:
        assert writer.write_offset(group, topic, 4, member_id=member.id, generation_id=epoch) == error
    assert writer.end(COMMIT) == OK and client.settled_offset(group, topic) == 4

    def delete_offset():
        return client.to_coordinator(
            group, GROUP, lambda told: told.error_code or told.topics[0].partitions[0].error_code, OffsetDeleteRequest, 0,
            group_id=group, topics=[{"name": topic, "partitions": [{"partition_index": 0}]}],
        )

    assert delete_offset() == "GROUP_SUBSCRIBED_TO_TOPIC"
    assert member.beat(SubscribedTopicNames=[]) == OK
    assert [delete_offset(), client.committed(group, topic)] == [OK, -1]


def test_a_pattern_follows_the_topics_and_the_rights_of_its_member(make_broker, tmp_path):
    settings = {name.replace(".", "_"): value for name, value in SETTINGS.items()}
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin", **settings)
    by_admin = command_config(tmp_path, client_settings(broker, **ADMIN))
    run(broker, "user", "add", "alice", *by_admin, input="a\n")
    admin, alice = GroupClient(broker.bootstrap, ADMIN.values()), GroupClient(broker.bootstrap, ("alice", "a"))
    ids = {name: admin.topic_id(admin.create(1, name=name)) for name in ("log-open", "log-hidden", "other")}

    def acl(verb, resource, name, operation):
        run(broker, "acl", verb, "--user", "alice", resource, name, "--operation", operation, *by_admin)

    def has(*names):
        wait(f"it has {names}", lambda: member.beat() == OK and set(member.owned) == {ids[name] for name in names})

    acl("add", "--group", "*", "describe")
    for kind in (Member, ShareMember):
        assert kind(alice, "g", SubscribedTopicNames=["log-open"]).beat() == "GROUP_AUTHORIZATION_FAILED"
    acl("add", "--group", "*", "read")
    acl("add", "--topic", "log-open*", "describe")
    for kind in (Member, ShareMember):
        assert kind(alice, "g", SubscribedTopicNames=["log-open", "other"]).beat() == "TOPIC_AUTHORIZATION_FAILED"
        settle([kind(admin, kind.API, SubscribedTopicNames=["other"])], [1])
        assert alice.described(kind.API, DESCRIBE[kind]) == "TOPIC_AUTHORIZATION_FAILED"
        assert alice.response.Groups[0].Members == []

    member = Member(alice, "g", SubscribedTopicRegex="log-.*")
    has("log-open")
    assert alice.described("g", IncludeAuthorizedOperations=True).AuthorizedOperations == 1 << 3 | 1 << 8
    ids["log-open-2"] = admin.topic_id(admin.create(1, name="log-open-2"))
    has("log-open", "log-open-2")
    assert not [line for line in broker.log_text().splitlines() if "User:alice" in line and "log-hidden" in line]
    acl("add", "--topic", "log-hidden", "describe")
    has("log-open", "log-open-2", "log-hidden")

    broker.kill()
    broker.start()
    acl("delete", "--topic", "log-open*", "describe")
    has("log-hidden")

    acl("delete", "--group", "*", "read")
    acl("delete", "--group", "*", "describe")
    for api in DESCRIBE.values():
        told = alice.ask(broker.port, APIS[api], 1, GroupIds=["g"])
        assert [ERRORS[group.ErrorCode] for group in told.Groups] == ["GROUP_AUTHORIZATION_FAILED"]
    admin.close()
    alice.close()


@KINDS
def test_a_silent_member_loses_its_partitions(make_broker, kind):
    times = {"session.timeout": 1_500, "min.session.timeout": 1_000, "heartbeat.interval": 200, "min.heartbeat.interval": 100}
    quick = {f"group.{name}.{setting}.ms": ms for name in ("consumer", "share") for setting, ms in times.items()}
    client = GroupClient(make_broker(settings={**SETTINGS, **quick}).bootstrap)
    topic = client.create(4)
    silent = alone(kind, client, "g", topic)
    other = kind(client, "g", SubscribedTopicNames=[topic])
    settle([other], [4])
    assert silent.beat() == UNKNOWN
    client.close()


def test_a_description_of_huge_subscriptions_is_refused(make_broker):
    broker = make_broker(settings={**SETTINGS, "memory": "1GiB", "group.consumer.max.size": 1_000})
    client = GroupClient(broker.bootstrap)
    same = [f"{index}".ljust(249, "t") for index in range(4_000)]
    for _ in range(60):
        Member(client, "alike", SubscribedTopicNames=same).joined()
    assert client.described("alike") == "POLICY_VIOLATION"
    client.close()


def test_huge_heartbeats_stay_within_the_memory_of_groups(make_broker):
    broker = make_broker(settings={**SETTINGS, "memory": "128MiB", "group.consumer.max.size": 1_000})
    client, greedy = GroupClient(broker.bootstrap), GroupClient(broker.bootstrap, repeats=set())
    topic = client.create(4)
    member = alone(Member, client, "calm", topic)
    for pattern in ["(.{1000}){1000}", "(" * 16_000 + ")" * 16_000, "[a-z]{1000}" * 2_900]:
        assert Member(client, "g", SubscribedTopicRegex=pattern).beat() == "INVALID_REGULAR_EXPRESSION"
        assert len(client.response.ErrorMessage) < 1_100

    def join(number):
        names = [f"{number}-{index}".ljust(249, "t") for index in range(4_000)]
        return Member(greedy, f"greedy-{number % 2}", SubscribedTopicNames=names).beat()

    # Each takes 1 MB at least, and members have 16 MiB.
    assert next(error for error in map(join, range(17)) if error != OK) == "COORDINATOR_NOT_AVAILABLE"
    assert "memory" in greedy.response.ErrorMessage
    client.grow(topic, 5)
    settle([member], [5])
    client.close()
    greedy.close()


@pytest.mark.soak
def test_a_new_coordinator_has_all_groups_as_their_members_know_them(make_cluster):
    sessions = {f"group.{kind}.{limit}session.timeout.ms": 600_000 for kind in ("consumer", "share") for limit in ("", "max.")}
    cluster = make_cluster(settings={**SETTINGS, **sessions, "offsets.topic.num.partitions": 3})
    client = GroupClient(cluster.bootstrap)
    cluster.clients.append(client)
    topic, groups = client.create(4), range(1_500 if SOAK else 6)
    members = [kind(client, f"{kind.API}-{n}", SubscribedTopicNames=[topic]).joined() for kind in DESCRIBE for n in groups]
    for member in members:
        settle([member], [4])
    known = [(member.epoch, member.owned) for member in members]
    assert client.coordinator(members[0].group, GROUP)[0] == OK
    cluster.node(client.response.node_id).kill()
    killed = time.monotonic()
    assert members[0].beat() == OK
    print(f"the next coordinator of {len(members) // 3} groups responds after {time.monotonic() - killed:.3f} s")
    assert [member.beat() for member in members] == [OK] * len(members)
    assert [(member.epoch, member.owned) for member in members] == known
    settle([members[0], Member(client, members[0].group, SubscribedTopicNames=[topic])], [2, 2])
