"""Rules for prefixes of topic names, and a team that works within its own prefix."""

import concurrent.futures
import json
import re
import shlex

import pytest
from commands import completed, run, shown
from confluent_kafka import AcknowledgeType, KafkaError, KafkaException, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewPartitions, NewTopic
from group_requests import APIS, GroupClient
from guides import blocks, sections
from logins import ADMIN, AUTHORIZER, client, command_config, start
from restoring import SMALL, Site
from share_offsets import SETTINGS, Offsets, Worker
from share_requests import REJECT
from tiering import TIERED, Store
from transaction_requests import wait

GUIDE = sections("guides/teams.md")
MIB = 1 << 20
# A partition with these counts as 2 MiB.
BOUNDED = {"retention.bytes": str(MIB), "segment.bytes": str(MIB)}
LETTERS, SOURCES = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.copy.topics"


def refusal(futures):
    """The reason why a rule has refused a request, or None if that was served."""
    (future,) = futures.values()
    try:
        future.result(60)
    except KafkaException as refused:
        assert refused.args[0].code() == KafkaError.POLICY_VIOLATION, refused
        return refused.args[0].str()
    return None


class Admin:
    """A stock client, whose methods return a `refusal`."""

    def __init__(self, bootstrap):
        self.client = AdminClient({"bootstrap.servers": bootstrap})

    def create(self, name, partitions=1, validate_only=False, **more):
        return refusal(self.client.create_topics([NewTopic(name, partitions, **more)], validate_only=validate_only))

    def grow(self, name, partitions, **more):
        return refusal(self.client.create_partitions([NewPartitions(name, partitions)], **more))

    def configure(self, topic, name, value):
        operation = AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET
        entries = [ConfigEntry(name, value, incremental_operation=operation)]
        return refusal(self.client.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)]))

    def replace(self, topic, settings):
        return refusal(self.client.alter_configs([ConfigResource("topic", topic, set_config=settings)]))


def names(broker):
    return sorted(topic["name"] for topic in shown(broker, "topic", "list") if not topic["name"].startswith("__"))


@pytest.mark.filterwarnings("ignore:alter_configs")
def test_a_rule_holds_on_each_way_of_creating_and_changing_a_topic(make_broker):
    broker = make_broker()
    run(broker, "rule", "set", "fraud.*", "--max-partitions", 4, "--min-durability", "flushed", "--max-bytes", "7MiB")
    admin = Admin(broker.bootstrap)
    for validate_only in (True, False):
        assert admin.create("fraud.a", 1000, validate_only, config=BOUNDED).startswith(
            "topic fraud.a would break the rule for fraud.*: it allows 4 partitions in all, not 1000.")
        assert "not 5" in admin.create("fraud.a", 5, validate_only, replica_assignment=[[0]] * 5, config=BOUNDED)
        assert "size has no bound" in admin.create("fraud.a", 1, validate_only)
        assert "flushed, not memory" in admin.create("fraud.a", 1, validate_only, config=BOUNDED | {"durability": "memory"})
    assert admin.create("fraud.a", 2, config=BOUNDED) is None
    assert admin.create("other", 9) is None

    for validate_only in (True, False):
        assert "7MiB in all, not 8MiB" in admin.grow("fraud.a", 4, validate_only=validate_only)
    assert admin.grow("fraud.a", 3) is None
    assert "flushed, not written" in admin.configure("fraud.a", "flush.messages", "2")
    assert "not 3075MiB" in admin.configure("fraud.a", "segment.bytes", None)
    for name, value in (("retention.bytes", None), ("retention.bytes", "-1"), ("cleanup.policy", "compact")):
        assert "size has no bound" in admin.configure("fraud.a", name, value)
    assert "size has no bound" in admin.replace("fraud.a", {"segment.bytes": str(MIB)})
    assert admin.replace("fraud.a", BOUNDED | {"cleanup.policy": "compact,delete"}) is None
    for brokers in ("default", "0"):
        refused = run(broker, "config", "set", "broker", brokers, "log.flush.interval.messages=9", code=1)
        assert "topic fraud.a would break the rule for fraud.*" in refused
    run(broker, "config", "set", "broker", "default", "log.retention.bytes=1GiB")

    producer = Producer({"bootstrap.servers": broker.bootstrap})
    assert producer.list_topics("fraud.automatic", 30).topics["fraud.automatic"].error.code() == KafkaError.UNKNOWN_TOPIC_OR_PART
    wait("the log has the reason", lambda: "fraud.automatic would break the rule" in broker.log_text())
    assert names(broker) == ["fraud.a", "other"]

    broker.stop()
    broker = make_broker(data_dir=broker.data_dir)
    assert shown(broker, "rule", "list") == [{
        "prefix": "fraud.", "max_partitions": 4, "min_replicas": None, "min_durability": "flushed", "max_bytes": 7 * MIB,
        "topics": 1, "partitions": 3, "bytes": 6 * MIB, "unbounded_topics": 0, "breaking_topics": 0, "breaches": []}]
    run(broker, "rule", "delete", "fraud.*")
    assert Admin(broker.bootstrap).create("fraud.b", 9) is None
    assert "no rule for fraud.*" in run(broker, "rule", "delete", "fraud.*", code=1)


def test_topics_that_are_older_than_their_rule_are_listed_and_can_be_mended(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "fraud.old", "--partitions", 3, "--config", "durability=written")
    printed = run(broker, "rule", "set", "fraud.*", "--max-partitions", 2, "--min-durability", "flushed", "--max-bytes", "1TiB")
    assert printed.splitlines()[1].split() == ["fraud.*", "1", "3", "of", "2", "unbounded", "of", "1TiB", "-", "flushed"]
    for part in ("has more partitions", "fraud.old breaks the rule for fraud.*: it demands the durability flushed", "no bound"):
        assert part in printed
    for setting in ("retention.ms=1h", "durability=flushed", "retention.bytes=1GiB"):
        run(broker, "config", "set", "topic", "fraud.old", setting)
    rule = shown(broker, "rule", "set", "fraud.*", "--unset", "max-partitions")
    assert (rule["max_partitions"], rule["max_bytes"], rule["bytes"], rule["breaches"]) == (None, 1 << 40, 6 << 30, [])


def test_requests_at_three_nodes_share_no_room_and_keep_the_replicas(make_cluster):
    cluster = make_cluster()
    run(cluster, "rule", "set", "fraud.*", "--max-partitions", 10, "--min-replicas", 2)

    def create(number):
        raw = GroupClient(cluster.bootstrap.split(",")[number % 3])
        topics = [{"Name": f"fraud.{number}", "NumPartitions": 2, "ReplicationFactor": 3}]
        (told,) = raw.ask(raw.ports[0], APIS["CreateTopics"], 7, Topics=topics, TimeoutMs=30_000).Topics
        raw.close()
        return told.ErrorCode

    with concurrent.futures.ThreadPoolExecutor(24) as pool:
        codes = sorted(pool.map(create, range(24)))
    assert codes == [0] * 5 + [KafkaError.POLICY_VIOLATION] * 19
    assert shown(cluster, "rule", "list")[0]["partitions"] == 10
    run(cluster, "rule", "set", "fraud.*", "--max-partitions", 11)
    assert "demands 2 replicas of each partition, not 1" in Admin(cluster.bootstrap).create("fraud.x", replication_factor=1)
    topic = names(cluster)[0]
    assert "demands 2 replicas" in run(cluster, "topic", "set-replicas", topic, "--replicas", 1, code=1)


def test_a_refused_giant_does_not_use_up_the_quota_of_changes(make_broker):
    broker = make_broker()
    run(broker, "quota", "set", "--client-id", "*", "--changes", 1)
    run(broker, "rule", "set", "fraud.*", "--max-partitions", 50)
    assert "allows 50 partitions" in run(broker, "topic", "create", "fraud.a", "--partitions", 1000, code=1)
    run(broker, "topic", "create", "fraud.a", "--partitions", 5)


def test_an_exceeded_quota_of_changes_says_how_long_to_wait(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "a", "--partitions", 1)
    run(broker, "quota", "set", "--client-id", "*", "--changes", 1)
    run(broker, "topic", "create", "b", "--partitions", 200)
    wait_s = int(re.search(r"try again in (\d+) s", run(broker, "topic", "delete", "a", code=1))[1])
    # Ten partitions are free. The throttle time in the response has at most 10 s.
    assert 60 < wait_s <= 191


def test_a_named_dead_letter_topic_is_created_only_within_its_rule(make_broker):
    broker = make_broker(settings=SETTINGS | {"errors.deadletterqueue.auto.create.topics.enable": "true", "num.partitions": 1})
    raw = Offsets(broker.bootstrap)
    topic = raw.filled(1)
    run(broker, "rule", "set", "*", "--max-partitions", 1)
    raw.ask_any(APIS["IncrementalAlterConfigs"], 1, Resources=[
        {"ResourceType": 32, "ResourceName": "g", "Configs": [{"Name": LETTERS, "Value": "dlq.jobs"}]}])
    raw.alter("g", {(topic, 0): 0})
    worker = Worker(raw, "g", topic)
    worker.settle(dict.fromkeys(worker.offsets(), REJECT))
    wait("the log has the reason", lambda: "dlq.jobs would break the rule for *" in broker.log_text())
    assert names(broker) == [topic]
    # The letter has no copy, so its job goes to the topic's own dead letters, to which no rule applies.
    run(broker, "rule", "set", "*", "--max-partitions", 2)
    wait("the job is finished", lambda: raw.offsets("g")[topic, 0][1] == 0)
    assert shown(broker, "rule", "list")[0]["partitions"] == 2


def test_a_mirror_copies_only_within_the_rules(make_broker):
    source, copy = make_broker(), make_broker()
    run(source, "topic", "create", "fraud.a", "--partitions", 3)
    run(copy, "rule", "set", "fraud.*", "--max-partitions", 2)
    create = ("mirror", "create", "dr", "--from", source.bootstrap, "--topic", "fraud.a")
    assert "allows 2 partitions in all, not 3" in run(copy, *create, code=1)
    run(copy, "rule", "set", "fraud.*", "--max-partitions", 3)
    run(copy, *create)
    wait("the copy exists", lambda: names(copy) == ["fraud.a"])
    assert Admin(source.bootstrap).grow("fraud.a", 4) is None
    status = ("mirror", "status", "--bootstrap", copy.bootstrap)
    wait("the mirror tells why it stops", lambda: "allows 3 partitions in all, not 4" in completed(*status).stdout)


def test_a_restore_brings_back_the_rules_and_the_topics_that_break_them(make_broker, tmp_path):
    store = Store(tmp_path / "store")
    settings = store.settings(SMALL | {"remote.storage.backup.retention.ms": 3_600_000})
    old = Site(make_broker(settings=settings), store)
    old.tiered("fraud.a", config=TIERED | {"durability": "written"})
    old.run("rule", "set", "fraud.*", "--max-partitions", 1, "--min-durability", "flushed")
    old.run("backup", "now")
    assert "would break the rule for fraud.*" in old.run("topic", "restore", "fraud.a", "--as", "fraud.b", code=1)[1]
    rules = old.shown("rule", "list")
    old.lose()
    new = Site(make_broker(settings=settings), store)
    new.restore()
    assert (new.topics(), new.shown("rule", "list")) == (["fraud.a"], rules)


class Team:
    """A broker on which the administrator has typed the guide's commands, and the user `fraud`."""

    def __init__(self, make_broker, folder):
        self.broker = start(make_broker, "SASL_PLAINTEXT", authorizer_class_name=AUTHORIZER, super_users="User:admin", **SETTINGS)
        self.as_admin = command_config(folder, client(self.broker, **ADMIN))
        self.login = client(self.broker, **{"sasl.username": "fraud", "sasl.password": "secret"})
        self.as_team = command_config(folder, self.login)
        self.type(blocks(GUIDE["Give a team its prefix"], "sh")[0].replace("--min-replicas 3", "--min-replicas 1"), self.as_admin)

    def type(self, commands, user):
        for line in commands.replace("\\\n", "").splitlines():
            run(self.broker, *shlex.split(line)[1:], *user, input="secret\n")

    def run(self, *arguments, **more):
        return run(self.broker, *arguments, *self.as_team, **more)

    def admin(self, *arguments, **more):
        return run(self.broker, *arguments, *self.as_admin, **more)

    def reject_one(self, login, topic):
        worker = ShareConsumer({**login, "group.id": "fraud.workers", "share.acknowledgement.mode": "explicit"})
        worker.subscribe([topic])
        (job,) = wait("the job arrives", lambda: list(worker.poll(1)))
        worker.acknowledge(job, AcknowledgeType.REJECT)
        worker.commit_sync()
        worker.close()

    def letters(self, count):
        def stored():
            lines = self.run("consume", "fraud.dlq.jobs", "--format", r"%h{__dlq.errors.topic}=%v\n").splitlines()
            return len(lines) == count and sorted(lines)

        return wait("the letters are stored", stored)


@pytest.fixture
def team(make_broker, tmp_path):
    return Team(make_broker, tmp_path)


def test_a_team_sees_the_rules_over_its_topics_and_changes_none(team):
    team.admin("topic", "create", "secret", "--config", "durability=written")
    for pattern in ("*", "fraud.inner.*", "payments.*"):
        team.admin("rule", "set", pattern, "--min-durability", "flushed")
    printed = team.run("rule", "list", "--output", "json")
    assert [(rule["prefix"], rule["breaking_topics"]) for rule in json.loads(printed)] == [("", 1), ("fraud.", 0), ("fraud.inner.", 0)]
    assert "secret" not in printed
    assert "topic secret breaks the rule for *" in team.admin("rule", "list")
    for change in (["set", "fraud.*", "--max-partitions", 9999], ["delete", "fraud.*"]):
        assert "Alter on the cluster" in team.run("rule", *change, code=1)


def test_a_team_sets_up_its_queue_and_gets_copies_of_its_own_jobs_only(team):
    team.type(blocks(GUIDE["A work queue"], "sh")[0], team.as_team)
    team.run("produce", "fraud.jobs", input="ours\n")
    team.reject_one(team.login, "fraud.jobs")
    assert team.letters(1) == ["fraud.jobs=ours"]

    # Another user's worker in the team's group fails at a job that the team may not read.
    team.admin("topic", "create", "secret")
    team.admin("produce", "secret", input="theirs\n")
    team.reject_one(client(team.broker, **ADMIN), "secret")
    assert team.letters(2) == ["fraud.jobs=ours", "secret="]


def test_a_team_trims_the_default_dead_letters_of_its_own_topics_only(team):
    team.run("topic", "create", "fraud.jobs", "--partitions", 1, "--config", "retention.bytes=1GiB")
    team.admin("topic", "create", "secret")
    for topic in ("fraud.jobs", "secret"):
        team.admin("produce", topic, input="job\n")
        team.reject_one(client(team.broker, **ADMIN), topic)
        read = ["consume", f"__dead_letters.{topic}", "-b", team.broker.bootstrap, *team.as_admin]
        wait("the letter is stored", lambda read=read: completed(*read).stdout == "job\n")
    team.admin("acl", "add", "--user", "fraud", "--topic", "secret", "--operation", "read")
    team.run("topic", "trim", "__dead_letters.fraud.jobs", "--before", "end")
    assert team.run("consume", "__dead_letters.fraud.jobs") == ""
    assert "allow Delete on secret," in team.run("topic", "trim", "__dead_letters.secret", "--before", "end", code=1)
    assert team.run("consume", "__dead_letters.secret") == "job\n"


def test_a_team_can_list_no_topic_for_copies_that_it_may_not_read(team):
    def refused(*settings):
        return team.run("config", "set", "group", "fraud.workers", *settings, code=1)

    team.type(blocks(GUIDE["A work queue"], "sh")[0], team.as_team)
    assert SOURCES in refused("errors.deadletterqueue.copy.record.enable=true")
    assert "needs Write" in refused(f"{LETTERS}=payments.dlq.jobs")
    assert "team.dlq.jobs" in refused(f"{LETTERS}=fraud.jobs")
    team.admin("acl", "add", "--user", "fraud", "--topic", "pay", "--operation", "read")
    team.admin("acl", "add", "--user", "fraud", "--topic", "fraud.private.*", "--operation", "read", "--deny")
    for topics in ("*", "secret", "fraud.jobs,secret", "fraud*", "pay*", "_*", "fraud.*,pay", "fraud.private.a"):
        assert "needs Read on all that" in refused(f"{SOURCES}={topics}"), topics
    team.run("config", "set", "group", "fraud.workers", f"{SOURCES}=pay, fraud.j*")

    # What an administrator has listed cannot be led into another topic.
    team.admin("config", "set", "group", "fraud.workers", f"{SOURCES}=secret")
    assert "needs Read on all that" in refused(f"{LETTERS}=fraud.dlq.mine")


def test_a_prefix_for_dead_letters_that_an_operator_has_chosen_must_begin_the_name(make_broker):
    broker = make_broker(settings={f"{LETTERS}.prefix": "dlq."})
    assert 'must begin with "dlq."' in run(broker, "config", "set", "group", "g", f"{LETTERS}=fraud.dlq.jobs", code=1)
