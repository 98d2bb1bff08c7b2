"""A data folder and an object store that a released build left at `kill -9`. freeze.py says what is in them."""

import pytest
from commands import millrace
from frozen_folders import FROZEN, SETTINGS, open_broker, read, unpack
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, PAUSED, Store, Topic

ARCHIVES = sorted(path.name for path in FROZEN.glob("*-tiered.tar.xz"))
# Of the record at offset 0. The next hundred follow at a ms each.
FIRST_TIMESTAMP = 1_700_000_000_021


def test_there_are_stores():
    assert ARCHIVES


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
