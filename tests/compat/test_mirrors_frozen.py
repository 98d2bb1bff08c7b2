"""A standby and its source that a released build left at `kill -9`. freeze.py says what is in them."""

import contextlib

import moving
import pytest
from commands import millrace, shown
from conftest import Broker
from frozen_folders import FROZEN, RELEASE, open_broker, read
from transaction_requests import MOVED, OK, Client, batch, wait

ARCHIVES = sorted(path.name for path in FROZEN.glob("*-mirror.tar.xz"))
# What producers get from a copy, and from a frozen source.
READ_ONLY, FROZEN_TOPIC = "POLICY_VIOLATION", "NOT_ENOUGH_REPLICAS"


def mirror(served, *arguments):
    millrace("mirror", *arguments, "--bootstrap", served.bootstrap)


def states(served):
    return {found["name"]: found["state"] for found in shown(served, "mirror", "status")}


def write(served, topic):
    with contextlib.closing(Client(served.bootstrap, repeats=MOVED - {FROZEN_TOPIC})) as client:
        return client.produce(topic, 0, batch(["new"]))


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
    assert f"{RELEASE[:8]}-mirror.tar.xz" in ARCHIVES


@pytest.mark.parametrize("name", ARCHIVES)
def test_a_standby_fails_over_alone_and_is_promoted_once_its_source_is_back(make_broker, tmp_path, name):
    """One test has both, because the source needs the one port that the standby has stored."""
    standby, expected = open_broker(make_broker, name, tmp_path)
    check_standby_alone(standby, expected)
    source = Broker(settings=standby.settings, data_dir=str(tmp_path / "source"), cwd=tmp_path)
    source.port = expected["source_port"]
    try:
        check_standby_with_source(standby, source.start(), expected)
    finally:
        source.cleanup()
