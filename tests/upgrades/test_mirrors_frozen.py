"""A standby and its source that a released build left at `kill -9`. freeze.py says what is in them."""

import contextlib

import moving
import pytest
from commands import millrace, shown
from conftest import Broker
from frozen_folders import FROZEN, RELEASE, open_broker, read
from transaction_requests import MOVED, OK, Client, batch, wait

ARCHIVES = sorted(path.name for path in FROZEN.glob("*-mirror.tar.xz"))
WITH_STAGES = sorted(path.name for path in FROZEN.glob("*-stages.tar.xz"))
# What producers get from a copy, and from a frozen source.
READ_ONLY, FROZEN_TOPIC = "POLICY_VIOLATION", "NOT_ENOUGH_REPLICAS"


def mirror(served, *arguments):
    millrace("mirror", *arguments, "--bootstrap", served.bootstrap)


def states(served):
    return {found["name"]: found["state"] for found in shown(served, "mirror", "status")}


def write(served, topic):
    with contextlib.closing(Client(served.bootstrap, repeats=MOVED - {FROZEN_TOPIC})) as client:
        return client.produce(topic, 0, batch(["new"]))


@contextlib.contextmanager
def open_source(standby, folder, expected):
    source = Broker(settings=standby.settings, data_dir=str(folder / "source"), cwd=folder)
    source.port = expected["source_port"]
    try:
        yield source.start()
    finally:
        source.cleanup()


def check_records(served, records, *topics):
    chosen = {name: found for name, found in records.items() if name.split("/")[0] in topics}
    assert read({"bootstrap.servers": served.bootstrap}, chosen) == chosen


def check_standby_alone(standby, expected):
    assert states(standby) == {"dr": "copying", "spare": "copying", "paused": "paused", "move": "promoted"}
    origins = {(found["source"], found["cluster_id"]) for found in shown(standby, "mirror", "status")}
    assert origins == {(f"127.0.0.1:{expected['source_port']}", expected["source_id"])}
    check_records(standby, expected["copied"], "orders", "payments", "audit", "moved")
    assert shown(standby, "topic", "describe", "orders")["settings"].items() >= expected["topics"]["orders"]["settings"].items()
    assert shown(standby, "acl", "list") == expected["acls"]
    assert {acl["permission"] for acl in expected["acls"]} == {"ALLOW", "DENY"}
    with moving.connect(standby) as client:
        assert [client.group_offset("billing", "orders", partition) for partition in (0, 1)] == [25, 3]
    assert [write(standby, topic) for topic in ("orders", "payments", "audit", "moved")] == [*[READ_ONLY] * 3, OK]

    mirror(standby, "failover", "spare", "--yes")
    assert write(standby, "payments") == OK
    with moving.connect(standby) as client:
        client.wait_until_stable("payments")
        # The transactions follow ten plain records.
        assert client.read("payments", offset=10).values == ["committed: True", "new"]
        assert client.read("payments", offset=10, committed=False).values[-2:] == ["open", "new"]


def check_standby_with_source(standby, source, expected):
    assert (states(source), write(source, "moved")) == ({"move": "frozen"}, FROZEN_TOPIC)
    moving.wait_for_copy(source, standby, "orders")
    for topic in ("orders-tmp", "orders-new"):
        millrace("topic", "create", topic, "--bootstrap", source.bootstrap)
    wait("the pattern chooses a new topic", lambda: moving.offsets(standby, "orders-new"))
    assert moving.offsets(standby, "orders-tmp") == []
    check_records(standby, expected["copied"], "audit")
    mirror(standby, "resume", "paused")
    moving.wait_for_copy(source, standby, "audit")

    mirror(standby, "verify", "dr")
    mirror(standby, "promote", "dr")
    check_records(standby, expected["records"], "orders", "audit")
    assert (write(standby, "orders"), write(source, "orders")) == (OK, FROZEN_TOPIC)

    # The switch offsets of the promotion in the archive.
    mirror(source, "reverse", "move", "--from", standby.bootstrap)
    moving.wait_for_copy(standby, source, "moved")
    moving.check_same_batches(standby, source, "moved")


def test_the_release_has_a_standby():
    assert f"{RELEASE[:8]}-mirror.tar.xz" in ARCHIVES and f"{RELEASE[:8]}-stages.tar.xz" in WITH_STAGES


@pytest.mark.parametrize("name", ARCHIVES)
def test_a_standby_fails_over_alone_and_is_promoted_once_its_source_is_back(make_broker, tmp_path, name):
    """One test has both, because the source needs the one port that the standby has stored."""
    standby, expected = open_broker(make_broker, name, tmp_path)
    check_standby_alone(standby, expected)
    with open_source(standby, tmp_path, expected) as source:
        check_standby_with_source(standby, source, expected)


@pytest.mark.parametrize("name", WITH_STAGES)
def test_a_move_in_stages_and_a_switch_back_are_finished(make_broker, tmp_path, name):
    standby, expected = open_broker(make_broker, name, tmp_path)
    topics = ("orders", "logs", "home")
    moved = {found["name"]: (found["state"], found["moved"]) for found in shown(standby, "mirror", "status")}
    assert moved == {"teams": ("copying", ["orders"]), "back": ("copying", [])}
    check_records(standby, expected["records"], "orders")
    assert [write(standby, topic) for topic in topics] == [OK, READ_ONLY, READ_ONLY]
    with open_source(standby, tmp_path, expected) as source:
        assert write(source, "orders") == FROZEN_TOPIC
        for unfinished in moved:
            mirror(standby, "promote", unfinished)
        check_records(standby, expected["records"], "logs", "home")
        assert [(write(standby, topic), write(source, topic)) for topic in topics] == [(OK, FROZEN_TOPIC)] * 3
        assert shown(standby, "acl", "list") == expected["acls"]
        assert {acl["name"] for acl in expected["acls"]} == {"orders", "home"}
        with moving.connect(standby) as client:
            readers = {"billing": "orders", "audit": "logs", "local": "logs"}
            assert [client.group_offset(group, topic) for group, topic in readers.items()] == [7, 3, -1]

        # The switch offsets of the stage in the archive.
        mirror(source, "reverse", "teams", "--from", standby.bootstrap)
        moving.wait_for_copy(standby, source, "orders")
        moving.check_same_batches(standby, source, "orders")
