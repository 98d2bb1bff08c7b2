"""A data folder and an object store that a released build left at `kill -9`. freeze.py says what is in them."""

import pytest
from commands import millrace, shown
from conftest import clean_environment
from frozen_folders import (
    FROZEN, KEPT_POINTS, RELEASE, SETTINGS, clock_at, expected_in, needs_faketime, open_broker, read, unpack,
)
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, PAUSED, Store, Topic

ARCHIVES = sorted(path.name for path in FROZEN.glob("*-tiered.tar.xz"))
WITH_POINTS = sorted(path.name for path in FROZEN.glob("*-points.tar.xz"))
# Of the record at offset 0. The next hundred follow at a ms each.
FIRST_TIMESTAMP = 1_700_000_000_021


def test_there_are_stores():
    assert f"{RELEASE[:8]}-tiered.tar.xz" in ARCHIVES and f"{RELEASE[:8]}-points.tar.xz" in WITH_POINTS


@pytest.mark.parametrize("name", ARCHIVES)
def test_a_broker_goes_on_with_its_folder_and_its_store(make_broker, tmp_path, name):
    store = Store(tmp_path / "store")
    broker, expected = open_broker(make_broker, name, tmp_path, settings=store.settings(SETTINGS))
    conf, topic = {"bootstrap.servers": broker.bootstrap}, Topic(broker, "history")
    assert [topic.offset(place) for place in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, LATEST)] == [15, 104, 113, 124]
    assert read(conf, expected["records"]) == expected["records"]
    assert topic.offset(FIRST_TIMESTAMP + 47) == 47

    # A new page lists the old objects, too.
    topic.configure(dict.fromkeys(PAUSED))
    topic.add_objects(9, count=1)
    topic.release()
    assert read(conf, ["history/0"])["history/0"][:-9] == expected["records"]["history/0"]
    assert topic.delete_records(-1) == 133
    store.wait_until_gone(topic)


@pytest.mark.parametrize("name", ARCHIVES)
def test_a_new_cluster_is_restored_from_the_store_alone(make_broker, tmp_path, name):
    expected, store = unpack(name, tmp_path), Store(tmp_path / "store")
    broker = make_broker(settings=store.settings(SETTINGS | {"memory.journal.dir": tmp_path}))
    millrace("cluster", "restore", "--from", store.url, "--bootstrap", broker.bootstrap)
    assert read({"bootstrap.servers": broker.bootstrap}, expected["uploaded"]) == expected["uploaded"]
    assert Topic(broker, "history").client.group_offset("billing", "history") == 55


@pytest.mark.parametrize("point", [pytest.param("earlier", marks=needs_faketime), "last"])
@pytest.mark.parametrize("name", WITH_POINTS)
def test_a_new_cluster_is_restored_from_a_restore_point(make_broker, tmp_path, name, point):
    expected, store = unpack(name, tmp_path), Store(tmp_path / "store")
    options, records, offset = {
        "earlier": (["--at", expected["point"]["time"]], expected["point"]["records"], 5),
        "last": ([], expected["records"], 30),
    }[point]
    # The points of a lost cluster outlast their retention.
    clock = clock_at(expected["written_s"] + 365 * 86_400) if options else clean_environment()
    broker = make_broker(settings=store.settings(SETTINGS | {"memory.journal.dir": tmp_path}), env=clock)
    millrace("backup", "verify", *options, "--bootstrap", broker.bootstrap, **clock)
    millrace("cluster", "restore", "--from", store.url, *options, "--bootstrap", broker.bootstrap, **clock)
    assert {f"{t['name']}/0" for t in shown(broker, "topic", "list") if not t["name"].startswith("__")} == records.keys()
    assert read({"bootstrap.servers": broker.bootstrap}, records) == records
    assert Topic(broker, "history").client.group_offset("billing", "history") == offset


@needs_faketime
@pytest.mark.parametrize("name", WITH_POINTS)
def test_a_broker_restores_topics_from_a_point_that_has_not_expired(make_broker, tmp_path, name):
    settings, clock = Store(tmp_path / "store").settings(KEPT_POINTS), clock_at(expected_in(name)["written_s"] + 60)
    broker, expected = open_broker(make_broker, name, tmp_path, settings=settings, env=clock)
    point, server = expected["point"], ["--bootstrap", broker.bootstrap]
    for topic in ("history", "results", "state", "deleted"):
        millrace("topic", "restore", topic, "--at", point["time"], "--as", f"earlier-{topic}", *server, **clock)
    records = expected["records"] | {f"earlier-{partition}": found for partition, found in point["records"].items()}
    assert read({"bootstrap.servers": broker.bootstrap}, records) == records
    for command in ("now", "verify"):
        millrace("backup", command, *server, **clock)
