"""Settings of groups: Kafka's APIs, `millrace config`, rights, and what older builds make of them."""

import pathlib
import re
import subprocess
import threading

from commands import run, shown
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from frozen_folders import AUTHORIZER, NEWEST_LEVEL, PREVIOUS, PREVIOUS_LEVEL, needs_previous
from group_requests import GroupClient, Member
from kafka_tools import TOOLS, needs_java
from kafka_tools import run as java
from logins import ADMIN, client, command_config, start
from timing import wait

TOPIC = "errors.deadletterqueue.topic.name"
COPY = "errors.deadletterqueue.copy.record.enable"


def own(broker, group):
    return {s["name"]: s["value"] for s in shown(broker, "config", "get", "group", group) if s["source"] == "group"}


def replace(broker, group, settings):
    """AlterConfigs. Returns the error's code."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (future,) = admin.alter_configs([ConfigResource("group", group, set_config=settings)]).values()
    try:
        return future.result(60)
    except KafkaException as error:
        return error.args[0].code()


def test_settings_are_set_shown_and_kept_through_a_kill(make_broker):
    broker = make_broker(settings={"group.share.delivery.count.limit": 3})
    settings = {"consumer.session.timeout.ms": "50000", "share.auto.offset.reset": "by_duration:PT1H", TOPIC: "dlq.g"}
    run(broker, "topic", "create", "dlq.g", "--config", "errors.deadletterqueue.group.enable=true")
    run(broker, "config", "set", "group", "g", *map("=".join, settings.items()))
    run(broker, "config", "set", "broker", 0, "group.share.assignment.interval.ms=7")
    broker.kill()
    broker.start()
    assert own(broker, "g") == settings and own(broker, "other") == {}
    found = {s["name"]: (s["value"], s["source"]) for s in shown(broker, "config", "get", "group", "g")}
    assert found["share.delivery.count.limit"] == ("3", "static")
    assert found["share.assignment.interval.ms"] == ("7", "dynamic")
    assert found["share.isolation.level"] == ("read_committed", "default")
    assert [d["name"] for d in shown(broker, "config", "diff", "group", "g", "other")] == sorted(settings)
    assert "is 45000 again (default)" in run(broker, "config", "unset", "group", "g", "consumer.session.timeout.ms")
    assert replace(broker, "g", {COPY: "TRUE"}) is None
    assert own(broker, "g") == {COPY: "true"}


def test_a_change_reaches_the_next_heartbeat(make_broker):
    # Below 100 ms, to which the interval of a group that has just changed is cut.
    broker = make_broker(settings={"group.consumer.heartbeat.interval.ms": 70, "group.consumer.min.heartbeat.interval.ms": 1})
    client = GroupClient(broker.bootstrap)
    members = [Member(client, group, SubscribedTopicNames=["t"]) for group in ("g", "other")]
    name = "consumer.heartbeat.interval.ms"
    for verb, setting, interval in [("set", f"{name}=50", 50), ("set", f"{name}=60", 60), ("unset", name, 70)]:
        run(broker, "config", verb, "group", "g", setting)
        assert [member.joined().client.response.HeartbeatIntervalMs for member in members] == [interval, 70]


def test_bad_settings_are_refused_whole(broker):
    for setting, why in [
        ("share.delivery.count.limit=11", "between 2 (group.share.min.delivery.count.limit) and 10"),
        ("consumer.session.timeout.ms=soon", "a whole number"),
        ("share.auto.offset.reset=by_duration:1h", "by_duration:PnDTnHnMn.nS"),
        ("share.isolation.levle=read_committed", 'did you mean "share.isolation.level"'),
        ("retention.ms=1", "Unknown group config name"),
        (f"{TOPIC}=orders", 'must begin with "dlq."'),
        (f"{TOPIC}=__consumer_offsets", "internal topics"),
        (f"{TOPIC}=dlq.a b", "only ASCII letters"),
    ]:
        assert why in run(broker, "config", "set", "group", "bad", f"{COPY}=true", setting, code=1)
    assert own(broker, "bad") == {}
    assert "Default group resources" in run(broker, "config", "set", "group", "", f"{COPY}=true", code=1)


def test_dead_letters_need_the_rights_of_what_they_do(make_broker):
    broker = make_broker(settings={**AUTHORIZER, "super.users": "User:ANONYMOUS"})
    run(broker, "topic", "create", "dlq.g")
    run(broker, "topic", "create", "secret")

    def grant(operation, *resource):
        run(broker, "acl", "add", "--user", "ANONYMOUS", "--operation", operation, *resource)

    grant("alter", "--cluster")
    broker.stop()
    broker = make_broker(data_dir=broker.data_dir, settings=AUTHORIZER)

    def refusal(*settings):
        return run(broker, "config", "set", "group", "g", *settings, code=1)

    assert "Group authorization failed" in run(broker, "config", "get", "group", "g", code=1)
    assert "Group authorization failed" in refusal("share.delivery.count.limit=3")
    assert replace(broker, "g", {}) == KafkaError.GROUP_AUTHORIZATION_FAILED
    grant("alter-configs", "--group", "g")
    assert "needs Write" in refusal(f"{TOPIC}=dlq.g")
    assert replace(broker, "g", {TOPIC: "dlq.g"}) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    grant("write", "--topic", "*")
    assert "Create if it does not exist" in refusal(f"{TOPIC}=dlq.new")
    run(broker, "config", "set", "group", "g", f"{TOPIC}=dlq.g")
    assert "Read on all topics" in refusal(f"{COPY}= True")
    grant("read", "--topic", "*")
    later = ["--user", "ANONYMOUS", "--operation", "read", "--topic", "later.*"]
    run(broker, "acl", "add", *later, "--deny")
    assert "Read on all topics" in refusal(f"{COPY}=true")
    run(broker, "acl", "delete", *later)
    run(broker, "config", "set", "group", "g", f"{COPY}=true")
    grant("read", "--topic", "secret", "--deny")
    assert "Read on all topics" in refusal(f"{TOPIC}=secret")
    run(broker, "config", "set", "group", "g", "share.delivery.count.limit=3")
    assert own(broker, "g") == {TOPIC: "dlq.g", COPY: "true", "share.delivery.count.limit": "3"}


def test_two_changes_at_once_copy_no_records_to_a_users_own_topic(make_broker, tmp_path):
    broker = start(make_broker, "SASL_PLAINTEXT", **AUTHORIZER, super_users="User:admin")
    as_admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "bob", *as_admin, input="secret\n")
    run(broker, "topic", "create", "dlq.bob", *as_admin)
    run(broker, "acl", "add", "--user", "bob", "--operation", "alter-configs", "--group", "g", *as_admin)
    run(broker, "acl", "add", "--user", "bob", "--operation", "write", "--topic", "dlq.bob", *as_admin)
    admin = AdminClient(client(broker, **ADMIN))

    def change(user, settings):
        entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in settings.items()]
        (done,) = user.incremental_alter_configs([ConfigResource("group", "g", incremental_configs=entries)]).values()
        return done.exception(60) is None

    is_over, accepted = threading.Event(), []

    def insist():
        bob = AdminClient(client(broker, **{"sasl.username": "bob", "sasl.password": "secret"}))
        while not is_over.is_set():
            accepted.append(change(bob, {TOPIC: "dlq.bob"}))

    threads = [threading.Thread(target=insist) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        for _ in range(30):
            assert change(admin, {TOPIC: "dlq.bob", COPY: "false"})
            before = sum(accepted)
            wait("a change of bob's", lambda before=before: sum(accepted) > before + 2)
            assert change(admin, {TOPIC: "dlq.secure", COPY: "true"})
            before = len(accepted)
            wait("those under way", lambda before=before: len(accepted) > before + 2)
            (described,) = admin.describe_configs([ConfigResource("group", "g")]).values()
            settings = described.result(60)
            assert (settings[TOPIC].value, settings[COPY].value) != ("dlq.bob", "true")
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


@needs_java
def test_kafkas_tool_finds_groups_by_their_settings(broker):
    run(broker, "config", "set", "group", "listed", "share.isolation.level=read_committed")
    server = ["--bootstrap-server", broker.bootstrap]
    described = java(TOOLS + "ConfigCommand", *server, "--entity-type", "groups", "--describe")
    assert re.search(r"listed.*\n.*DYNAMIC_GROUP_CONFIG:share.isolation.level=read_committed", described), described


@needs_previous
def test_the_previous_release_opens_the_folder_only_at_its_level_and_leaves_it_whole(make_broker):
    broker = make_broker()
    identity = pathlib.Path(broker.data_dir, "millrace.identity")
    assert "\nlayout = 1\n" in identity.read_text()
    run(broker, "config", "set", "group", "g", f"{COPY}=true")
    # Builds that cannot read settings of groups refuse any layout but 1.
    assert "\nlayout = 2\n" in identity.read_text()
    broker.kill()
    if NEWEST_LEVEL > PREVIOUS_LEVEL:
        command = [PREVIOUS, "serve", "--data-dir", broker.data_dir, "--kafka-listen", "127.0.0.1:0"]
        command += ["--set", "admin.listen="]
        refused = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60)
        assert refused.returncode == 1
        assert f"the cluster is at feature level {NEWEST_LEVEL}" in refused.stderr
    else:
        broker.process_options = {"executable": PREVIOUS}
        assert own(broker.start(), "g") == {COPY: "true"}
        broker.kill()
        broker.process_options = {}
    assert own(broker.start(), "g") == {COPY: "true"}
