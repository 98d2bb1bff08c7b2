"""Idempotent producers that keep running while their topic is restored."""

import pytest
from restoring import SMALL, Site
from tiering import Store, Topic
from transaction_requests import OK, Client, batch, wait

# One producer counts from 0 again, one is beyond the restore point, and one returns only after a crash.
RESTARTED, AHEAD, LATE = 1, 2, 3


def send(served, topic, producer_id, sequence, value):
    client = Client(served.bootstrap)
    assert client.produce(topic, 0, batch([value], producer_id, 0, sequence)) == OK
    return client.response.responses[0].partition_responses[0].base_offset


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_restored_topic_knows_only_its_own_sequence_numbers(make_broker, make_cluster, tmp_path, nodes):
    store = Store(tmp_path / "store")
    settings = store.settings(SMALL | {"remote.storage.backup.retention.ms": 3_600_000})
    served = make_broker(settings=settings) if nodes == 1 else make_cluster(settings=settings)
    site = Site(served, store)
    Topic.create(served, {"remote.storage.backup": "true"}, name="old")
    for producer_id in (RESTARTED, AHEAD, LATE):
        for sequence in range(3):
            send(served, "old", producer_id, sequence, "old")
    site.run("backup", "now")
    site.run("topic", "restore", "old", "--as", "new")
    client = Client(served.bootstrap)
    wait("the topic is served", lambda: client.fetch("new", 0) == OK)

    assert send(served, "new", RESTARTED, 0, "first") == 9
    assert send(served, "new", AHEAD, 20, "second") == 10
    if nodes == 1:
        served.kill()
        served.start()
    else:
        served.wait_in_sync("new")
        leader = served.partitions("new")[0].leader
        assert leader > 0
        served.node(leader).kill()

    assert send(served, "new", RESTARTED, 0, "first") == 9, "a retry is still a duplicate"
    assert send(served, "new", RESTARTED, 1, "third") == 11
    assert send(served, "new", LATE, 0, "fourth") == 12
    assert Client(served.bootstrap).read("new").values == ["old"] * 9 + ["first", "second", "third", "fourth"]
