"""Streams groups (KIP-1071): an application of Kafka Streams under faults, rights and tools."""

import json
import re

import pytest
from acls import GROUP_DENIED, TOPIC_DENIED, Secured
from commands import run
from conftest import SOAK, free_port
from faults import ROUNDS, Faults, start_cluster
from group_requests import APIS, JOIN, GroupClient, Member
from kafka_tools import TOOLS, needs_java
from kafka_tools import run as run_tool
from monitoring import get
from streams_counts import GROUP, PARTITIONS, Words, start_instance, wait_for_standbys
from transaction_requests import ERRORS, OK, batch, wait
from transaction_requests import GROUP as GROUP_KEY

DESCRIBE = "StreamsGroupDescribe"
QUICK = {
    "group.streams.initial.rebalance.delay.ms": 0, "group.streams.session.timeout.ms": 6_000,
    "group.streams.heartbeat.interval.ms": 500, "group.streams.num.standby.replicas": 1,
    "group.initial.rebalance.delay.ms": 0,
}


class Thread(Member):
    """A member with one subtopology, which takes and gives up tasks as soon as it is told to."""

    API = "StreamsGroupHeartbeat"

    def __init__(self, client, group, source, changelog=None):
        changelogs = [{"Name": changelog, "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]}]
        subtopology = {"SubtopologyId": "0", "SourceTopics": [source], "StateChangelogTopics": changelogs if changelog else []}
        super().__init__(client, group, Topology={"Subtopologies": [subtopology]})
        self.tasks, self.statuses = [], {}

    def usual_fields(self):
        active = [{"SubtopologyId": "0", "Partitions": self.tasks}]
        return {"RebalanceTimeoutMs": 60_000 if self.epoch == JOIN else -1, "ActiveTasks": active, "StandbyTasks": [], "WarmupTasks": []}

    def beat(self, **fields):
        if (error := self.send(**fields)) == OK:
            told = self.client.response
            self.epoch, self.statuses = told.MemberEpoch, {s.StatusCode: s.StatusDetail for s in told.Status}
            if told.ActiveTasks is not None:
                self.tasks = [partition for ids in told.ActiveTasks for partition in ids.Partitions]
        return error

    def wait(self, what, holds):
        wait(what, lambda: self.beat() == OK and holds())


def counting(cluster):
    """Creates the application's topics, and gives its input."""
    cluster.create("words", PARTITIONS, len(cluster.nodes))
    cluster.create("counts", 1, len(cluster.nodes))
    words, client = Words(cluster.bootstrap), GroupClient(cluster.bootstrap)
    cluster.clients += [words, client]
    return words, client


@needs_java
@pytest.mark.soak
def test_counts_stay_exact_while_the_coordinator_and_an_instance_are_killed(make_cluster):
    cluster = start_cluster(make_cluster, 3, QUICK)
    faults = Faults(cluster)
    words, client = counting(cluster)
    stays, victim = (start_instance(cluster, name) for name in ("stays", "victim"))
    for done in range(ROUNDS):
        if done:
            victim.start()
        wait_for_standbys(stays, client)
        words.write()
        words.wait_until_counted(stays)
        words.write()
        faults.kill(cluster.node(client.coordinator(GROUP, GROUP_KEY)[1].node_id))
        words.write()
        victim.close()
        words.write()
        words.wait_until_counted(stays)
    tool = TOOLS + "streams.StreamsGroupCommand"
    assert "ACTIVE: 0:[0,1,2,3]; 1:[0,1,2,3]" in run_tool(tool, "--bootstrap-server", cluster.bootstrap, "--describe", "--group", GROUP, "--members")
    stays.finish()
    # Its connections to the killed nodes are dead.
    client.close()
    assert words.are_counted() and client.listed()[GROUP] == ("streams", "streams", "Empty")


@needs_java
@pytest.mark.soak(only=True)
def test_an_application_changes_its_protocol_and_goes_on_from_its_offsets(make_cluster):
    cluster = start_cluster(make_cluster, 1, {**QUICK, "group.max.session.timeout.ms": 45_000})
    words, client = counting(cluster)
    for protocol in ["classic", "streams"] * (1 + SOAK) + ["classic"]:
        instance = start_instance(cluster, "instance", protocol=protocol)
        words.write()
        words.wait_until_counted(instance)
        assert client.listed()[GROUP][0] == protocol
        instance.finish()
        cluster.wait("the group is empty", lambda: client.listed()[GROUP][2] == "Empty", 60)
        Faults(cluster).kill()
        # Its connection to the killed node is dead.
        client.close()


def test_an_internal_topic_is_created_only_within_its_rule(make_broker):
    broker = make_broker(settings=QUICK)
    run(broker, "topic", "create", "t", "--partitions", 2)
    run(broker, "rule", "set", "app-*", "--max-partitions", 1)
    member = Thread(GroupClient(broker.bootstrap), "app", "t", changelog="app-log")
    member.wait("it is told why", lambda: "app-log would break the rule for app-*" in member.statuses.get(3, ""))
    run(broker, "rule", "set", "app-*", "--max-partitions", 2)
    member.wait("it has its tasks", lambda: member.tasks == [0, 1])


def test_a_member_needs_rights_to_its_group_and_its_topics(make_broker, tmp_path):
    site = Secured(make_broker, tmp_path)
    alice = GroupClient(site.broker.bootstrap, ("alice", "a"))
    site.allow("Describe", "--group", "app")
    member = Thread(alice, "app", "t", changelog="app-log")
    assert member.beat() == GROUP_DENIED
    site.allow("Read", "--group", "app")
    site.allow("Describe", "--topic", "t")
    assert member.beat() == TOPIC_DENIED
    site.allow("Describe", "--topic", "app-log")
    member.wait("it is told why", lambda: "User:alice needs an ACL that allows Create on the topic app-log" in member.statuses.get(3, ""))
    assert "app-log" not in run(site.broker, "topic", "list", *site.as_admin)
    site.allow("Create", "--topic", "app-log")
    member.wait("it has its tasks", lambda: member.tasks == [0, 1])
    assert "compact" in run(site.broker, "topic", "describe", "app-log", *site.as_admin)
    assert alice.described("app", DESCRIBE).GroupState == "Stable"

    admin = GroupClient(site.broker.bootstrap, ("admin", "admin:secret"))
    Thread(admin, "hidden", "secret").joined()
    assert ERRORS[alice.ask_any(APIS[DESCRIBE], 1, GroupIds=["hidden"]).Groups[0].ErrorCode] == GROUP_DENIED
    site.allow("Describe", "--group", "hidden")
    assert alice.described("hidden", DESCRIBE) == TOPIC_DENIED and "secret" not in str(alice.response)
    unregister = lambda client, node: ERRORS[client.ask_any(APIS["UnregisterController"], 0, ControllerId=node).ErrorCode]
    node = admin.coordinator("hidden", GROUP_KEY)[1].node_id
    assert [unregister(alice, node), unregister(admin, node), unregister(admin, 77)] == [
        "CLUSTER_AUTHORIZATION_FAILED", "INVALID_REQUEST", "CONTROLLER_ID_NOT_REGISTERED"]


def test_the_command_the_console_and_the_metrics_show_tasks_and_why_there_are_none(make_broker):
    port = free_port()
    broker = make_broker(settings={**QUICK, "group.streams.session.timeout.ms": 60_000, "admin.listen": f"127.0.0.1:{port}"})
    client = GroupClient(broker.bootstrap)
    member = Thread(client, "app", "input", changelog="app-log").joined()
    missing = "Source topics input are missing: create them"
    console = lambda: json.loads(get(port, "/console/group?id=app")[1])
    assert member.statuses == {1: missing}
    assert f"not ready: {missing}\n" in run(broker, "group", "describe", "app")
    wait("the console says why", lambda: console().get("topology", {}).get("not_ready") == missing)
    wait("a metric says why", lambda: 'not_ready{group="app",reason="missing_sources"} 1' in get(port, "/metrics/partitions")[1])

    client.create(2, name="input")
    member.wait("it has its tasks", lambda: member.tasks == [0, 1])
    shown = json.loads(run(broker, "group", "describe", "app", "--output", "json"))
    assert (shown["group_type"], shown["state"], shown["streams"]["not_ready"]) == ("streams", "Stable", None)
    assert shown["streams"]["subtopologies"][0]["changelogs"] == ["app-log"]
    assert [task["active"] for task in shown["streams"]["tasks"]] == [p["member"] for p in shown["partitions"]] == [member.id] * 2
    assert (shown["history"][0]["client"]["member"], shown["history"][0]["text"], shown["cause"]) == (member.id, "joined", None)
    assert client.produce("input", 1, batch(["v"])) == OK
    late = lambda: run(broker, "group", "describe", "app", "--late", "1s")
    wait("the cause names the member", lambda: re.search(f"member {member.id} .* has committed nothing in input-1", late()))
    wait("the console has the tasks", lambda: console()["members"][0]["tasks"]["active"] == {"0": [0, 1]})
    assert console()["members"][0]["assignment"] == [{"topic": "input", "partitions": [0, 1]}]
    wait("a metric has the tasks", lambda: 'tasks{group="app",role="active"} 2' in get(port, "/metrics/partitions")[1])
    assert "stop" in run(broker, "group", "seek", "app", "--topic", "input", "--to", "end", code=1)
    assert Member(client, "app", SubscribedTopicNames=["input"]).beat() == "GROUP_ID_NOT_FOUND"
    assert "is a streams group" in client.response.ErrorMessage
