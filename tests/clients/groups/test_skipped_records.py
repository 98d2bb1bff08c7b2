"""With the default settings no group skips records: not in added partitions, not in a topic that was created again,
and not after a long absence. The simulation has the failovers."""

import struct
import time

import pytest
from commands import run
from compacted import PROMPT, WHOLE_LOG, latest, read, wait_for, write
from confluent_kafka import Consumer
from frozen_folders import FAKETIME, needs_faketime
from group_requests import GroupClient, Member, settle
from logins import ADMIN, AUTHORIZER, command_config, start
from logins import client as client_settings
from share_offsets import SETTINGS, Offsets
from transaction_requests import OK, batch, wait

QUICK = {**SETTINGS, "group.initial.rebalance.delay.ms": 0}


def offset_in(client, group, topic, partition):
    asked = [{"GroupId": group, "MemberEpoch": -1, "Topics": [{"Name": topic, "PartitionIndexes": [partition]}]}]
    assert client.to_group(group, "OffsetFetch", 9, lambda told: told.Groups[0].ErrorCode, Groups=asked) == OK
    return client.response.Groups[0].Topics[0].Partitions[0].CommittedOffset


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_consumer_that_has_never_committed_gets_the_first_records_of_an_added_partition(make_broker, protocol):
    broker = make_broker(settings=QUICK)
    client = Offsets(broker.bootstrap)
    topic = client.create(1)
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "group.protocol": protocol, "log_level": 0}
    consumer = Consumer({**settings, "topic.metadata.refresh.interval.ms": 2_000})
    try:
        consumer.subscribe([topic])
        wait("it has its partition", lambda: consumer.poll(0.05) or consumer.assignment())
        client.grow(topic, 2)
        assert client.produce(topic, 1, batch(["first"])) == OK
        assert wait("it gets the record", lambda: consumer.poll(0.1)).value() == b"first"
    finally:
        consumer.close()


def test_only_the_groups_that_read_a_topic_start_at_0_in_its_added_partitions(make_broker):
    broker = make_broker(settings=QUICK)
    client = GroupClient(broker.bootstrap)
    topic, other = client.create(2), client.create(1)
    assert [client.commit("away", topic, 5), client.commit("other", other, 5)] == [OK, OK]
    settle([Member(client, "member", SubscribedTopicNames=[topic])], [2])
    client.grow(topic, 4)
    assert client.commit("away", topic, 7, partition=3) == OK

    def offsets(group):
        return [offset_in(client, group, topic, partition) for partition in range(4)]

    expected = {"away": [5, -1, 0, 7], "member": [-1, -1, 0, 0], "other": [-1] * 4}
    assert {group: offsets(group) for group in expected} == expected
    client.close()
    assert broker.stop() == 0
    broker.start()
    assert {group: offsets(group) for group in expected} == expected


def test_a_stopped_group_reads_a_new_topic_with_the_name_of_its_deleted_one_from_the_start(make_broker):
    broker = make_broker(settings=QUICK)
    client = GroupClient(broker.bootstrap)
    client.create(1, name="orders")
    assert [client.commit("away", "orders", 5), client.commit("other", client.create(1), 5)] == [OK, OK]
    client.delete("orders")
    wait("the offset goes with its topic", lambda: offset_in(client, "away", "orders", 0) == -1)
    client.close()
    assert broker.stop() == 0
    broker.start()
    client.create(2, name="orders")
    assert client.produce("orders", 1, batch(["first"])) == OK
    assert offset_in(client, "other", "orders", 1) == -1
    run(broker, "group", "seek", "copy", "--to-group", "away")
    assert [offset_in(client, "copy", "orders", partition) for partition in (0, 1)] == [0, 0]
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "away", "log_level": 0})
    try:
        consumer.subscribe(["orders"])
        assert wait("it gets the record", lambda: consumer.poll(0.1)).value() == b"first"
    finally:
        consumer.close()


def test_the_offset_of_a_deleted_topic_is_refused_in_a_new_one_of_its_name(make_broker):
    client = GroupClient(make_broker(settings=QUICK).bootstrap)

    def create():
        client.create(1, name="orders")
        client.leader("orders", 0)
        return client.response.topics[0].partitions[0].leader_epoch

    def commit(offset, epoch):
        partitions = [{"PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": epoch}]
        return client.to_group("g", "OffsetCommit", 9, lambda told: told.Topics[0].Partitions[0].ErrorCode, GroupId="g",
                               GenerationIdOrMemberEpoch=-1, Topics=[{"Name": "orders", "Partitions": partitions}])

    old = create()
    assert commit(5, 1) == OK, "no earlier topic had this name, so the epoch is from another cluster"
    assert commit(100, old) == OK
    client.delete("orders")
    new = create()
    assert [commit(100, old), client.committed("g", "orders")] == ["FENCED_LEADER_EPOCH", 0]
    # Clients that know no epoch send -1, and sarama 0.
    assert [commit(1, epoch) for epoch in (new, -1, 0)] == [OK] * 3


def test_a_classic_consumer_needs_describe_on_its_topics_whether_they_exist_or_not(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", sasl_plain_without_tls="true", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin", group_initial_rebalance_delay_ms=0, offsets_topic_num_partitions=1)
    by_admin = command_config(tmp_path, client_settings(broker, **ADMIN))
    run(broker, "user", "add", "alice", *by_admin, input="a\n")
    run(broker, "acl", "add", "--user", "alice", "--group", "*", "--operation", "read", *by_admin)
    run(broker, "acl", "add", "--user", "alice", "--topic", "open", "--operation", "describe", *by_admin)
    GroupClient(broker.bootstrap, ADMIN.values()).create(1, name="hidden")
    alice = GroupClient(broker.bootstrap, ("alice", "a"))

    def join(topic, protocol_type="consumer"):
        subscription = struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", -1)
        group = f"{protocol_type}-{topic}"
        return alice.to_group(group, "JoinGroup", 9, GroupId=group, SessionTimeoutMs=30_000, RebalanceTimeoutMs=30_000,
                              GroupInstanceId="one", ProtocolType=protocol_type,
                              Protocols=[{"Name": "range", "Metadata": subscription}])

    assert [join("hidden"), join("missing")] == ["TOPIC_AUTHORIZATION_FAILED"] * 2
    assert [join("open"), join("hidden", "connect")] == [OK, OK]

    # Nor does the leader learn it by assigning a topic to itself, and then making the group a consumer group.
    run(broker, "acl", "add", "--user", "alice", "--topic", "open-*", "--operation", "describe", *by_admin)
    for topic in ("hidden", "missing"):
        assert join(f"open-{topic}") == OK
        group, joined = f"consumer-open-{topic}", alice.response
        assignment = struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">iii", 1, 0, -1)
        assert alice.to_group(group, "SyncGroup", 4, GroupId=group, GenerationId=joined.GenerationId, MemberId=joined.MemberId,
                              Assignments=[{"MemberId": joined.MemberId, "Assignment": assignment}]) == OK
        assert Member(alice, group, SubscribedTopicNames=["open"]).beat() == OK
        assert alice.described(group) != "TOPIC_AUTHORIZATION_FAILED"


@needs_faketime
def test_only_a_retention_that_someone_has_set_deletes_what_a_group_has_not_read(make_cluster):
    cluster = make_cluster(settings={**SETTINGS, **PROMPT, "log.retention.check.interval.ms": 1_000})
    client = Offsets(cluster.bootstrap)
    compacted = {"cleanup.policy": "compact", **WHOLE_LOG}
    # The chosen values are the defaults.
    topics = {"jobs": {}, "unread": {}, "chosen-jobs": {"retention.ms": 604_800_000},
              "users": compacted, "chosen-users": {**compacted, "delete.retention.ms": 86_400_000}}
    written = {}
    for topic, settings in topics.items():
        cluster.create(topic, 1, **settings)
        written[topic] = write(cluster, topic, [(b"alice", b"Paris"), (b"alice", None), (b"bob", b"Rome")])
        assert client.commit("consumers", topic, 1) == OK
    starts = {("jobs", 0): 1, ("chosen-jobs", 0): 1}
    assert client.alter("workers", starts) == dict.fromkeys(starts, OK)
    for topic in ("users", "chosen-users"):
        wait_for(cluster, topic, latest(written[topic]))
    # The followers clean their logs, too.
    time.sleep(1)

    client.close()
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.environment = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": "+9d", "DONT_FAKE_MONOTONIC": "1"}
    cluster.start_all()
    for topic in ("unread", "chosen-jobs"):
        wait_for(cluster, topic, [])
    wait_for(cluster, "chosen-users", latest(written["chosen-users"], tombstones=False))
    time.sleep(2)
    assert [read(cluster, "jobs"), read(cluster, "users")] == [written["jobs"], latest(written["users"])]

    assert client.delete_group("workers") == client.delete_group("consumers") == OK
    wait_for(cluster, "jobs", [])
    wait_for(cluster, "users", latest(written["users"], tombstones=False))
