"""Data folders that released builds left at `kill -9` open with all that was acknowledged. freeze.py
says what is in them."""

import re

import pytest
from commands import millrace, shown
from commands import run as command
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient
from frozen_coordinators import check_aborted, check_continued, check_groups
from frozen_folders import (
    AUTHORIZER, FROZEN, NEWEST_LEVEL, PASSWORDS, PREVIOUS, PREVIOUS_LEVEL, RELEASE, SETTINGS, clock_at, expected_in,
    needs_faketime, needs_previous, open_broker, open_cluster, partition, read,
)
from kafka_tools import TOOLS, needs_java, run

ONE_NODE = sorted(path.name for path in FROZEN.glob("*-one-node.tar.xz"))
THREE_NODES = sorted(path.name for path in FROZEN.glob("*-three-nodes.tar.xz"))
WITH_PINS = sorted(path.name for path in FROZEN.glob("*-pins.tar.xz"))
FEATURE_LEVEL_1 = "192a919-three-nodes.tar.xz"
WITH_SET_ASIDE = "7b9334e0-three-nodes.tar.xz"
# Those with transactions, a cleaned log, a `memory` topic and all types of groups.
FROM_LEVEL_8 = [name for name in ONE_NODE + THREE_NODES if not name.startswith(("192a919", "2f02460"))]


def conf(served, user=None):
    address = {"bootstrap.servers": served.bootstrap, "topic.metadata.refresh.interval.ms": 1_000, "log_level": 0}
    mechanism = "SCRAM-SHA-512" if user == "bob" else "SCRAM-SHA-256"
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.username": user}
    return {**address, **login, "sasl.password": PASSWORDS[user]} if user else address


def append(conf, names):
    """Writes a record to each partition. Returns its offset, or the error's code."""
    producer, outcomes = Producer({**conf, "enable.idempotence": "sasl.username" not in conf}), {}
    for name in names:
        to = partition(name)
        producer.produce(to.topic, b"new", b"new key", partition=to.partition,
                         on_delivery=lambda error, m, name=name: outcomes.update({name: error or m.offset()}))
    assert producer.flush(60) == 0
    return outcomes


def check(served, expected):
    """Compares topics, records, groups and transactions, and adds a record to each partition."""
    if "coordinators" in expected:
        # First, because the members' sessions end 45 s after the start.
        check_groups(served, expected["coordinators"])
        check_aborted(served)
        defaults = {entry["name"]: entry["value"] for entry in shown(served, "config", "get", "broker", "default")}
        assert defaults.items() >= expected["defaults"].items()
    status, _ = millrace("cluster", "upgrade", "--to", PREVIOUS_LEVEL, "--bootstrap", served.bootstrap)
    assert status == b"the feature level is already %d\n" % PREVIOUS_LEVEL
    topics = {topic["name"] for topic in shown(served, "topic", "list")}
    assert topics - {"__consumer_offsets", "__transaction_state", "__share_group_state"} == expected["topics"].keys()
    for name, topic in expected["topics"].items():
        described = shown(served, "topic", "describe", name)
        assert [p["replicas"] for p in described["partitions"]] == topic["replicas"]
        assert described["settings"].items() >= topic["settings"].items()
    records = expected["records"]
    assert read(conf(served), records) == records
    for group, offsets in expected["offsets"].items():
        consumer = Consumer({**conf(served), "group.id": group})
        committed = consumer.committed([partition(name) for name in offsets], timeout=60)
        consumer.close()
        assert {f"{p.topic}/{p.partition}": [p.offset, p.metadata] for p in committed} == offsets
    assert append(conf(served), records) == {name: old[-1][0] + 1 for name, old in records.items()}


def without_the_last(records):
    return {name: found[:-1] for name, found in records.items()}


def test_there_are_folders():
    assert ONE_NODE and FEATURE_LEVEL_1 in THREE_NODES and len(THREE_NODES) > 1
    assert {f"{RELEASE[:8]}-one-node.tar.xz", f"{RELEASE[:8]}-three-nodes.tar.xz"} <= set(FROM_LEVEL_8)
    assert f"{RELEASE[:8]}-pins.tar.xz" in WITH_PINS


@pytest.mark.parametrize("rebooted", [False, True])
@pytest.mark.parametrize("name", ONE_NODE)
def test_the_folder_of_one_node_opens(make_broker, tmp_path, name, rebooted):
    broker, expected = open_broker(make_broker, name, tmp_path, rebooted)
    check(broker, expected)
    assert ("memory journal is lost" in broker.log_text()) == (rebooted and name in FROM_LEVEL_8)
    # Its member was there at the kill, and has five minutes to come back.
    group = shown(broker, "group", "describe", "members")
    assert (group["state"], [member["client_id"] for member in group["members"]]) == ("Stable", ["member"])
    settings = {entry["name"]: entry["value"] for entry in shown(broker, "config", "get", "broker", 0)}
    assert settings["slow.request.log.ms"] == "12345"
    assert re.search(r"alice.*10 ?MiB", command(broker, "quota", "list"))
    broker.kill()
    broker.start()
    assert without_the_last(read(conf(broker), expected["records"])) == expected["records"]


@pytest.mark.parametrize("name", ONE_NODE)
def test_users_log_in_and_their_acls_hold(make_broker, tmp_path, name):
    settings = {**SETTINGS, **AUTHORIZER, "security.protocol": "SASL_PLAINTEXT", "super.users": "User:admin",
                "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512"}
    broker, expected = open_broker(make_broker, name, tmp_path, settings=settings)
    orders = {"orders/1": expected["records"]["orders/1"]}
    assert read(conf(broker, "admin"), orders) == orders
    assert append(conf(broker, "alice"), orders) == {"orders/1": len(orders["orders/1"])}
    assert list(AdminClient(conf(broker, "bob")).list_topics(timeout=60).topics) == ["orders"]
    assert append(conf(broker, "bob"), orders)["orders/1"].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.parametrize("rebooted", [False, True])
@pytest.mark.parametrize("name", THREE_NODES)
def test_the_folders_of_three_nodes_open(make_cluster, name, rebooted):
    cluster, expected = open_cluster(make_cluster, name, rebooted)
    check(cluster, expected)
    # Node 1 has replayed a truncation. As the only leader it shows what it has made of it.
    cluster.reassign("diverged", {0: [1]})
    cluster.reassign("trimmed", {0: [1]})
    cluster.wait("node 1 leads", lambda: all(cluster.partitions(t)[0].replicas == [1] for t in ("diverged", "trimmed")))
    assert without_the_last(read(conf(cluster), expected["records"])) == expected["records"]


def test_records_that_a_release_has_set_aside_are_listed_and_exported(make_cluster, tmp_path):
    cluster, _ = open_cluster(make_cluster, WITH_SET_ASIDE)
    status, _ = millrace("cluster", "status", "--bootstrap", cluster.bootstrap, code=3)
    assert b"set aside on node 1: offsets 20-24 of diverged-0" in status
    cluster.node(1).kill()
    millrace("log", "export", "--data-dir", cluster.node(1).folder, "--topic", "diverged", "--to", tmp_path / "saved")
    exported = b"".join(path.read_bytes() for path in tmp_path.glob("saved/set-aside/**/*.log") if path.is_file())
    assert exported.count(b"only node 1 has this") == 5


@needs_faketime
@pytest.mark.parametrize("name", [name for name in ONE_NODE if name in FROM_LEVEL_8])
def test_an_open_transaction_goes_on_if_it_has_not_timed_out(make_broker, tmp_path, name):
    written = expected_in(name)["coordinators"]
    broker, _ = open_broker(make_broker, name, tmp_path, env=clock_at(written["written_s"] + 60))
    check_continued(broker, written)


@pytest.mark.parametrize("name", WITH_PINS)
def test_a_pin_and_a_manual_move_hold(make_broker, tmp_path, name):
    broker, expected = open_broker(make_broker, name, tmp_path, settings=SETTINGS | {"cores": 3})
    cores = shown(broker, "core", "list")
    assert [core["pinned"] for core in cores] == [None, None, "ticks"]
    assert [p["topic"] for p in cores[2]["partitions"]] == ["ticks"]
    assert [(c["core"], p["topic"], p["partition"]) for c in cores for p in c["partitions"] if p["kept"]] == [(1, "orders", 0)]
    check(broker, expected)


@needs_java
def test_feature_level_1_can_be_raised(make_cluster):
    cluster, _ = open_cluster(make_cluster, FEATURE_LEVEL_1)
    # Quotas are new in level 2.
    command(cluster, "quota", "set", "--user", "a", "--produce", "1MiB")
    server = ["--bootstrap-server", cluster.bootstrap]
    described = run(TOOLS + "FeatureCommand", *server, "describe")
    assert re.search(rf"millrace.version.*FinalizedVersionLevel: {PREVIOUS_LEVEL}", described), described
    refused = run(TOOLS + "FeatureCommand", *server, "upgrade", "--feature", "millrace.version=99", check=False)
    assert "upgrade it first" in refused, refused
    run(TOOLS + "FeatureCommand", *server, "upgrade", "--feature", f"millrace.version={NEWEST_LEVEL}")
    assert shown(cluster, "cluster", "status")["features"]["level"] == NEWEST_LEVEL


@needs_previous
def test_the_previous_release_takes_its_folders_back(make_cluster):
    cluster, expected = open_cluster(make_cluster, f"{RELEASE[:8]}-three-nodes.tar.xz")
    check(cluster, expected)
    for node in cluster.nodes:
        node.kill()
        node.binary = PREVIOUS
    cluster.start_all()
    for topic in expected["topics"]:
        cluster.wait_in_sync(topic)
    assert without_the_last(read(conf(cluster), expected["records"])) == expected["records"]
    check_aborted(cluster)
