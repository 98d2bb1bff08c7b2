"""The slow pass over old objects, the pages of a restored cluster, and the topics that are backed up."""

import json

import pytest
from commands import millrace
from tiering import TIERED, Store, Topic
from transaction_requests import OK, wait

SMALL = {"memory": "256MiB", "journal.bytes": 8 << 20}


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def start(make_broker, store):
    return lambda more=None: make_broker(settings=store.settings(SMALL | (more or {})))


def shown(broker, *arguments):
    return json.loads(millrace(*arguments, "--bootstrap", broker.bootstrap, "--output", "json")[0])


def restore(start, store):
    """A new broker with all that is in the store now."""
    pattern = f"*/metadata/{'[0-9]' * 12}-{'[0-9]' * 13}"
    for _ in range(3):
        known = set(store.files(pattern))
        wait("there is another backup", lambda known=known: set(store.files(pattern)) - known)
    new = start()
    shown(new, "cluster", "restore", "--from", store.url)
    return new


def test_an_old_object_that_nobody_reads_is_a_problem_until_it_is_back(start, store):
    broker = start({"remote.storage.scrub.interval.ms": 300})
    topic = Topic.create(broker, name="orders")
    topic.add_objects(3)
    topic.wait_released()
    path = store.objects(topic)[1]
    content = path.read_bytes()
    path.unlink()

    def problems():
        return "".join(shown(broker, "topic", "describe", "orders")["tiering"]["problems"])

    wait("it is named", lambda: store.name(path) in problems())
    assert "`millrace topic trim` to offset 20" in problems() and store.name(path) in broker.log_text()
    path.write_bytes(content)
    wait("it is sound", lambda: not problems())


def test_a_rehearsal_stays_readable_while_the_original_replaces_its_page(start, store):
    orders = Topic.create(start(), TIERED, name="orders")
    orders.add_objects(10)
    (page,) = store.pages(orders)
    restored_values = list(orders.values[0])
    new = restore(start, store)
    restored, own = Topic(new, "orders"), store.folder / shown(new, "cluster", "status")["cluster_id"]

    def own_objects():
        return [path for path in store.objects(orders) if own in path.parents]

    wait("the page is copied", own_objects)
    # Both go on with other records of the same size at the same offsets.
    orders.add_objects(10, size=8)
    restored.add_objects(8, size=8)
    restored_values += restored.values[0]
    wait("the original deletes its page", lambda: not page.exists())
    restored.release()
    assert restored.read() == restored_values

    new.kill()
    for path in own_objects():
        if path.read_bytes().startswith(b"MRTP"):
            path.unlink()
    restored = Topic(new.start(), "orders")
    wait("the page is rebuilt", lambda: restored.client.fetch("orders", 0) == OK and not restored.fetched(0).error_code)
    assert restored.read() == restored_values
