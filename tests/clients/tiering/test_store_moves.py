"""A cluster that finds another store at its URL, such as a mount point without its mount."""

import shutil

from tiering import Store, Topic
from transaction_requests import OK, batch, wait


def wait_for_backups(store):
    for _ in range(2):
        before = set(store.files("*/metadata/*"))
        wait("a backup is written", lambda before=before: set(store.files("*/metadata/*")) - before)


def test_backups_go_on_in_a_store_that_was_briefly_empty(make_broker, tmp_path):
    store, away = Store(tmp_path / "store"), tmp_path / "away"
    broker = make_broker(settings=store.settings())
    topic = Topic.create(broker, {"cleanup.policy": "compact"})
    assert topic.client.produce(topic.name, 0, batch(["value"])) == OK
    first = wait("the topic is backed up", lambda: store.objects(topic))
    wait_for_backups(store)
    claims = store.files("*/claims/*")
    assert broker.stop() == 0

    store.folder.rename(away)
    store.folder.mkdir()
    broker.start()
    wait("the empty folder gets the topic", lambda: store.objects(topic))
    assert broker.stop() == 0

    shutil.rmtree(store.folder)
    away.rename(store.folder)
    broker.start()
    wait_for_backups(store)
    wait("the topic is backed up again", lambda: set(store.objects(topic)) - set(first))
    assert store.files("*/claims/*") == claims
