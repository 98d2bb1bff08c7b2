"""Defaults of topic settings change while brokers run, and take effect on the topics that exist."""

import pathlib

import pytest
from clients import change, configured_topic, described, earliest
from commands import on_terminal_with_errors, run, shown
from compacted import PROMPT, latest, read, versions, wait_for, write
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from conftest import Broker
from kafka_tools import TOOLS, needs_java
from kafka_tools import run as java
from timing import wait

STATIC = {"cores": 2, "log.retention.check.interval.ms": "1s", "log.retention.hours": 1000,
          "offsets.topic.num.partitions": 1, **PROMPT}
ALL = ["broker", "default"]


@pytest.fixture(scope="module")
def broker():
    broker = Broker(STATIC).start()
    yield broker
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def admin(broker):
    """Removes the dynamic settings afterwards."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    yield admin
    for name in ("default", 0):
        if names := [s["name"] for s in shown(broker, "config", "get", "broker", name) if s["source"] == "dynamic"]:
            run(broker, "config", "unset", "broker", name, *names)


def alter(admin, broker_id, name, value, operation=AlterConfigOpType.SET, **options):
    entry = ConfigEntry(name, value, incremental_operation=operation)
    resource = ConfigResource(ResourceType.BROKER, broker_id, incremental_configs=[entry])
    admin.incremental_alter_configs([resource], **options)[resource].result(30)


def outcome(served, topic, value=b"x", partition=0):
    """The name of the error that a record gets, or None."""
    producer = Producer({"bootstrap.servers": served.bootstrap, "acks": "all", "retries": 0, "log_level": 0,
                         "message.max.bytes": 20 << 20})
    errors = []
    producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0
    return errors[0] and errors[0].name()


@needs_java
def test_kafkas_tool_changes_the_retention_of_topics_without_their_own(broker, admin):
    def configs(*arguments):
        return java(TOOLS + "ConfigCommand", "--bootstrap-server", broker.bootstrap, *arguments)

    # Consecutive topics are on different shards.
    plain, with_other, own = configured_topic(admin), configured_topic(admin, segment_ms="1h"), configured_topic(admin, retention_ms="1d")
    written = {topic: write(broker, topic, versions(10)) for topic in (plain, with_other, own)}
    member = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"})
    member.commit(offsets=[TopicPartition(own, 0, 7)], asynchronous=False)
    member.close()

    of_all, of_one = (["--entity-type", "brokers", *name] for name in (["--entity-default"], ["--entity-name", 0]))
    configs(*of_one, "--alter", "--add-config", "log.retention.ms=7200000")
    configs(*of_all, "--alter", "--add-config", "log.retention.ms=1")
    assert "synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:log.retention.ms=1}" in configs(*of_all, "--describe")
    assert (" retention.ms=7200000 sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:log.retention.ms=7200000, "
            "DYNAMIC_DEFAULT_BROKER_CONFIG:log.retention.ms=1, STATIC_BROKER_CONFIG:log.retention.ms=3600000000, "
            "DEFAULT_CONFIG:log.retention.ms=604800000}") in configs("--topic", plain, "--describe", "--all")
    assert read(broker, plain) == written[plain]

    configs(*of_one, "--alter", "--delete-config", "log.retention.ms")
    for topic in (plain, with_other):
        wait_for(broker, topic, [])
    assert read(broker, own) == written[own]
    assert earliest(admin, "__consumer_offsets") == 0

    configs(*of_all, "--alter", "--delete-config", "log.retention.ms")
    assert described(admin, plain)["retention.ms"] == "3600000000"


def test_segments_and_the_cleanup_policy_follow_the_defaults(broker, admin):
    topic, deleting = configured_topic(admin), configured_topic(admin, cleanup_policy="delete")
    written = {name: write(broker, name, versions(50)) for name in (topic, deleting)}
    run(broker, "config", "set", *ALL, "log.cleanup.policy=compact", "log.cleaner.max.compaction.lag.ms=200ms")
    wait_for(broker, topic, latest(written[topic]))
    assert read(broker, deleting) == written[deleting]
    change(admin, topic, "cleanup.policy", "compact", AlterConfigOpType.APPEND)
    assert described(admin, topic)["cleanup.policy"] == "compact", "the list starts from the default in force"
    alter(admin, "0", "log.segment.bytes", "16384")

    # Retention removes whole segments, so something is left only if there are several.
    written = write(broker, deleting, versions(400))
    run(broker, "config", "set", *ALL, "log.retention.bytes=32KiB")
    wait("retention deletes", lambda: earliest(admin, deleting) > written[0][0])
    assert earliest(admin, deleting) < written[-1][0]


def test_new_batches_follow_the_defaults(broker, admin):
    topic = configured_topic(admin)
    run(broker, "produce", topic, input="before\n")
    run(broker, "config", "set", *ALL, "message.max.bytes=2KiB", "log.message.timestamp.type=LogAppendTime")
    assert outcome(broker, topic, bytes(3000)) == "MSG_SIZE_TOO_LARGE"
    producer, delivered = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "gzip"}), []
    producer.produce(topic, bytes(3000), timestamp=5, on_delivery=lambda error, m: delivered.append((error, m.timestamp()[1])))
    assert producer.flush(60) == 0 and delivered[0][0] is None and delivered[0][1] > 5

    run(broker, "config", "set", *ALL, "compression.type=uncompressed")
    producer.produce(topic, bytes(3000), on_delivery=lambda error, _: delivered.append(error.name()))
    assert producer.flush(60) == 0 and delivered[1] == "MSG_SIZE_TOO_LARGE", "it is too large without compression"


def test_a_node_remembers_that_it_has_acknowledged_without_a_flush(broker, admin):
    topic, note = configured_topic(admin), pathlib.Path(broker.data_dir, "millrace.boot")
    assert "unflushed" not in note.read_text()
    # The first write of the note fails, because a folder has the name of its temporary file.
    obstacle = note.with_name("millrace.new")
    obstacle.mkdir()
    run(broker, "config", "set", *ALL, "log.flush.interval.messages=1000")
    assert shown(broker, "topic", "describe", topic)["durability"]["level"] == "written"
    run(broker, "config", "unset", *ALL, "log.flush.interval.messages")
    assert "unflushed" not in note.read_text()
    obstacle.rmdir()
    wait("the note is written", lambda: "unflushed" in note.read_text())


def test_what_cannot_change_is_refused_with_a_reason(broker, admin):
    lags = ["log.cleaner.min.compaction.lag.ms=2h", "log.cleaner.max.compaction.lag.ms=1h"]
    for name, settings, why in [
        (0, ["min.insync.replicas=2"], "config set broker default"),
        (0, ["unclean.leader.election.enable=true"], "cannot be changed for one broker"),
        (0, ["log.cleanup.policy=compact"], "cannot be changed for one broker"),
        ("default", ["log.retention.hours=2"], "set log.retention.ms=7200000 instead"),
        ("default", ["retention.ms=1"], 'did you mean "log.retention.ms"'),
        ("default", ["num.partitions=2"], "restart it"),
        ("default", ["log.retention.ms=1", "min.insync.replicas=0"], "between 1 and"),
        ("default", lags, "change both together"),
        ("all", ["log.retention.ms=1"], "or default for all"),
    ]:
        assert why in run(broker, "config", "set", "broker", name, *settings, code=1)
    alter(admin, "0", "log.retention.ms", "1", validate_only=True)
    with pytest.raises(KafkaException, match="INVALID_CONFIG"):
        alter(admin, "0", "log.retention.ms", "-2", validate_only=True)
    settings = {s["name"]: s for s in shown(broker, "config", "get", "broker", 0)}
    assert [name for name, s in settings.items() if s["source"] == "dynamic"] == []
    assert not settings["log.retention.ms"]["read_only"] and settings["num.partitions"]["read_only"]
    assert "nothing is set for all brokers" in run(broker, "config", "get", *ALL)


def test_the_older_request_replaces_all_dynamic_settings(broker, admin):
    topic = configured_topic(admin)
    alter(admin, "0", "log.roll.ms", "60000")
    resource = ConfigResource(ResourceType.BROKER, "0", set_config={"message.max.bytes": "100"})
    admin.alter_configs([resource])[resource].result(30)
    assert outcome(broker, topic, bytes(200)) == "MSG_SIZE_TOO_LARGE"
    assert described(admin, topic)["segment.ms"] == "604800000"


def test_units_are_stored_as_numbers_and_shown_beside_them(broker, admin):
    run(broker, "topic", "create", "units", "--config", "retention.ms=36h", "--config", "segment.bytes=1GiB")
    assert run(broker, "config", "set", "topic", "units", "segment.ms=1w") == "units: segment.ms is 604800000\n"
    change(admin, "units", "retention.bytes", "1.5 GiB", AlterConfigOpType.SET)
    wanted = {"retention.ms": "129600000", "segment.bytes": "1073741824", "retention.bytes": "1610612736"}
    assert wanted.items() <= described(admin, "units").items()
    assert "retention.ms=129600000 (1d12h)" in on_terminal_with_errors(broker, "topic", "describe", "units")
    assert "1610612736 (1.5GiB)" in on_terminal_with_errors(broker, "config", "get", "topic", "units")
    assert "retention.ms=129600000\n" in run(broker, "topic", "describe", "units"), "scripts get the number alone"
    changed = shown(broker, "config", "set", "group", "units", "consumer.session.timeout.ms=1m")
    assert changed == [{"name": "consumer.session.timeout.ms", "value": "60000", "source": "group"}]
    changed = shown(broker, "config", "unset", "topic", "units", "retention.ms")
    assert changed == [{"name": "retention.ms", "value": "3600000000", "source": "static"}]
    run(broker, "config", "set", *ALL, "log.roll.ms=12h")
    assert run(broker, "config", "get", *ALL).split()[3:] == ["log.roll.ms", "43200000", "dynamic"]
    assert "dynamic, all brokers" in on_terminal_with_errors(broker, "config", "get", *ALL)
    assert shown(broker, "config", "get", *ALL) == [{"name": "log.roll.ms", "value": "43200000", "readable": "12h",
                                                    "source": "dynamic", "is_cluster_default": True, "read_only": False}]
    for setting, why in [("retention.ms=1M", "minutes or months"), ("retention.ms=1GiB", "expected a time"),
                         ("retention.bytes=99999999999GiB", "too large"), ("segment.bytes=2GiB", "between 16384 and")]:
        assert why in run(broker, "config", "set", "topic", "units", setting, code=1)
    with pytest.raises(KafkaException, match="months and years differ"):
        configured_topic(admin, retention_ms="1y")


def test_three_nodes_follow_the_defaults_also_after_a_restart(make_cluster):
    cluster = make_cluster(start=False, settings={"min.insync.replicas": 1, "auto.leader.rebalance.enable": "false"})
    # The cluster's default counts before the static settings, in which nodes may differ.
    cluster.node(2).settings = {**cluster.node(2).settings, "message.max.bytes": "1KiB"}
    cluster.start_all()
    cluster.create("t", 3)
    cluster.create("pair", 1, 2)
    for topic, count in (("t", 3), ("pair", 2)):
        cluster.wait_in_sync(topic, count)

    def all_get(error, value=b"x"):
        cluster.wait(f"all get {error}", lambda: all(outcome(cluster, "t", value, p) == error for p in range(3)), 60)

    assert outcome(cluster, "t", bytes(2 << 20)) == "MSG_SIZE_TOO_LARGE"
    run(cluster, "config", "set", *ALL, "message.max.bytes=3MiB", "min.insync.replicas=3")
    all_get(None, bytes(2 << 20))

    # One of the pair stays down, and misses what the other takes alone.
    stale, fresh = map(cluster.node, cluster.partitions("pair")[0].replicas)
    stale.kill()
    cluster.wait_in_sync("t", 2)
    all_get("NOT_ENOUGH_REPLICAS")
    run(cluster, "config", "set", *ALL, "min.insync.replicas=1", "message.max.bytes=4KiB")
    all_get(None)
    cluster.wait("the pair takes a record", lambda: outcome(cluster, "pair") is None, 60)

    for node in cluster.nodes:
        node.kill()
    for node in [node.launch() for node in cluster.nodes if node is not fresh]:
        node.wait_ready()
    all_get("MSG_SIZE_TOO_LARGE", bytes(5000))
    all_get(None, bytes(3000))
    cluster.wait("the stale replica is not eligible", lambda: cluster.partitions("pair")[0].leader == -1, 60)
    run(cluster, "config", "set", *ALL, "unclean.leader.election.enable=true")
    cluster.wait("it leads", lambda: cluster.partitions("pair")[0].leader == stale.number, 60)
