"""The slow pass over old objects, the pages of a restored cluster, and the topics that are backed up."""

import json

import pytest
from commands import millrace
from tiering import EARLIEST, LATEST, TIERED, Store, Topic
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


def test_a_restore_fills_every_topic_that_has_not_opted_out(start, store):
    old = start()
    configs = {
        "secrets": {"cleanup.policy": "compact", "remote.storage.backup": "false"},
        "plain": {"retention.ms": -1},
        "chosen": {"remote.storage.backup": "true"},
        "app-counts-repartition": {"retention.ms": -1},
        "app-purged-repartition": {"retention.ms": -1},
    }
    topics = {name: Topic.create(old, config, name=name) for name, config in configs.items()}
    for topic in topics.values():
        topic.add()
    # A restore begins inside a batch, at the start, and at the end.
    starts = {"plain": 0, "chosen": 4, "app-counts-repartition": 0, "app-purged-repartition": 10}
    for name, offset in starts.items():
        def backup(name=name):
            return shown(old, "topic", "describe", name).get("backup", {"partitions": []})["partitions"]

        wait(f"{name} is backed up", lambda backup=backup: [p for p in backup() if p["uploaded_end_offset"] == 10])
        assert topics[name].delete_records(offset) == offset
    assert not store.objects(topics["secrets"]) and "backup" not in shown(old, "topic", "describe", "secrets")
    store.wait_until_gone(topics["app-purged-repartition"])

    new = restore(start, store)
    for name, topic in topics.items():
        restored = Topic(new, name)
        offsets = (starts[name], 10) if name in starts else (0, 0)
        assert (restored.offset(EARLIEST), restored.offset(LATEST)) == offsets, name
        assert restored.read() == topic.values[0][slice(*offsets)], name


def test_a_backup_is_refused_without_a_store(make_broker):
    topic = Topic.create(make_broker(), {"remote.storage.backup": "false"})
    assert "set remote.storage.url" in topic.try_configure({"remote.storage.backup": "true"})
