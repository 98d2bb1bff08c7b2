"""Mirrors whose copies or sources are tiered."""

import shutil
import subprocess
import time

import pytest
from commands import run, shown
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST, REMOTE_ONLY, Store, Topic
from timing import wait

SMALL = {"memory": "256MiB", "offsets.topic.num.partitions": 1}
KEPT = {"retention.ms": "-1"}


@pytest.fixture
def start(make_broker, tmp_path):
    return lambda name: make_broker(settings=Store(tmp_path / name).settings(SMALL))


def mirror(source, target, *options):
    """Returns the copy of a `Topic`."""
    run(target, "mirror", "create", "move", "--from", source.served.bootstrap, "--topic", source.name, *options)
    wait("the copy exists", lambda: source.name in run(target, "topic", "list"))
    return Topic(target, source.name)


def move_to_store(source, copy):
    copy.wait_for(LATEST, source.offset(LATEST))
    copy.wait_released()


def verified(broker):
    found = shown(broker, "mirror", "verify", "move")
    assert found["differences"] == []
    return found["equal_batches"]


def test_a_tiered_copy_goes_on_from_the_store_and_follows_the_log_start(start):
    source, target = Topic.create(start("source"), KEPT), start("target")
    for _ in range(3):
        source.add()
    copy = mirror(source, target)
    copy.configure(REMOTE_ONLY)
    move_to_store(source, copy)
    assert verified(target) == 3

    assert target.stop() == 0
    source.add()
    copy = Topic(target.start(), source.name)
    move_to_store(source, copy)
    assert copy.read() == source.values[0]

    assert source.delete_records(20) == 20
    copy.wait_for(EARLIEST, 20)
    assert copy.read() == source.values[0][20:] and verified(target) == 2
    run(target, "mirror", "promote", "move")
    copy.add(1)
    assert copy.read() == source.values[0][20:] + copy.values[0]


def test_a_copy_with_an_empty_disk_still_notices_that_its_source_has_other_records(start, tmp_path):
    origin, target = start("source"), start("target")
    source = Topic.create(origin, KEPT)
    source.add()
    assert origin.stop() == 0
    subprocess.run(["cp", "-a", "--sparse=always", origin.data_dir, tmp_path / "backup"], check=True)
    source = Topic(origin.start(), source.name)
    source.add(size=10)
    copy = mirror(source, target)
    copy.configure(REMOTE_ONLY)
    move_to_store(source, copy)
    assert target.stop() == 0
    # The source is restored from its backup, and gives offsets 10 to 19 to other records.
    origin.kill()
    shutil.rmtree(origin.data_dir)
    shutil.move(tmp_path / "backup", origin.data_dir)
    source = Topic(origin.start(), source.name)
    source.add(size=20)
    source.add()
    copy = Topic(target.start(), source.name)
    wait("the copy has failed", lambda: "differs from the copy" in run(target, "mirror", "status", "move"))
    assert copy.offset(LATEST) == 20


def test_keep_holds_recent_records_that_are_only_in_the_store(start):
    source = Topic.create(start("source"), KEPT)
    copy = mirror(source, start("target"), "--keep", "1h")
    copy.configure(REMOTE_ONLY)
    for age_s in (7200, 0, 0):
        source.add(timestamp_ms=int((time.time() - age_s) * 1000))
        move_to_store(source, copy)
    assert source.delete_records(30) == 30
    # The mirror has seen the new start when these batches arrive.
    for _ in range(2):
        source.add()
        move_to_store(source, copy)
    assert copy.read() == source.values[0], "a copied record is as old as the copy"


def test_keep_ends(start):
    source = Topic.create(start("source"), KEPT)
    copy = mirror(source, start("target"), "--keep", "1s")
    copy.configure(REMOTE_ONLY)
    source.add()
    move_to_store(source, copy)
    assert source.delete_records(10) == 10
    time.sleep(1)
    source.add()
    copy.wait_for(EARLIEST, 10)


def test_a_tiered_source_is_copied_and_verified_and_then_becomes_the_copy(start):
    origin, target = start("source"), start("target")
    source = Topic.create(origin)
    source.add_objects(3)
    source.wait_released()
    copy = mirror(source, target)
    copy.wait_for(LATEST, 30)
    assert copy.read() == source.values[0] and copy.offset(EARLIEST_LOCAL) == 0
    # Its cache is empty after a restart.
    assert origin.stop() == 0
    source, values = Topic(origin.start(), source.name), source.values[0]
    assert verified(target) == 3

    run(target, "mirror", "promote", "move")
    run(origin, "mirror", "reverse", "move", "--from", target.bootstrap)
    copy.add(size=10)
    move_to_store(copy, source)
    assert source.read() == values + copy.values[0] and verified(origin) == 4
    assert copy.delete_records(10) == 10
    source.wait_for(EARLIEST, 10)


def test_a_topic_that_stays_out_of_the_store_does_so_as_a_copy(start):
    broker, target = start("source"), start("target")
    for name, value in (("secrets", "false"), ("chosen", "true")):
        Topic.create(broker, {"remote.storage.backup": value}, name=name)
    run(target, "mirror", "create", "move", "--from", broker.bootstrap, "--topic", "secrets", "--topic", "chosen")
    wait("the copies exist", lambda: all(name in run(target, "topic", "list") for name in ("secrets", "chosen")))
    assert shown(target, "topic", "describe", "secrets")["settings"]["remote.storage.backup"] == "false"
    assert "remote.storage.backup" not in shown(target, "topic", "describe", "chosen")["settings"]
