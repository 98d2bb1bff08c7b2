"""A store that is down, emptied, altered or another cluster's: no record is lost or skipped, and the log says why."""

import contextlib
import ctypes
import shutil
import time

import pytest
from confluent_kafka import Consumer, TopicPartition
from tiering import EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, QUIET_S, TIERED, Store, Topic
from transaction_requests import ERRORS, OK, wait

RETRIABLE = "KAFKA_STORAGE_ERROR"
AT_FDCWD, RENAME_EXCHANGE = -100, 2


def flip(position):
    def damage(path, _):
        content = bytearray(path.read_bytes())
        content[position] ^= 1
        path.write_bytes(content)

    return damage


# What can happen to an object, given the content of another one.
DAMAGES = {
    "missing": lambda path, _: path.unlink(),
    "cut short": lambda path, _: path.write_bytes(path.read_bytes()[:-1]),
    # Kafka's checksum does not cover it.
    "another base offset": flip(7),
    "another record": flip(100),
    "another index": flip(-20),
    "another object": lambda path, other: path.write_bytes(other),
}


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "store")


@pytest.fixture
def broker(make_broker, store):
    return make_broker(settings=store.settings())


@contextlib.contextmanager
def replaced(store, by):
    """Swaps the store's folder with a file or folder, at once."""
    def swap():
        assert ctypes.CDLL(None).renameat2(AT_FDCWD, bytes(store.folder), AT_FDCWD, bytes(by), RENAME_EXCHANGE) == 0

    swap()
    yield
    swap()


def down(store):
    """Permissions would not stop a broker that runs as root."""
    file = store.folder.with_name("not a folder")
    file.touch()
    return replaced(store, file)


def error_at(topic, offset):
    return ERRORS[topic.fetched(offset).error_code]


def wait_until_readable(topic, offset):
    """A broker repeats a download's error for a moment."""
    wait(f"offset {offset} is read", lambda: error_at(topic, offset) == OK)


def test_while_the_store_is_down_the_disk_serves_and_consumers_wait(broker, store):
    topic = Topic.create(broker)
    topic.add_objects(2)
    topic.wait_released()
    conf = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "latest", "log_level": 0}
    with contextlib.closing(Consumer({**conf, "fetch.error.backoff.ms": 50})) as consumer:
        with down(store):
            topic.add()
            assert topic.read(offset=20) == topic.values[0][20:]
            consumer.assign([TopicPartition(topic.name, 0, 0)])
            assert error_at(topic, 0) == topic.ask_offset(1) == RETRIABLE
            assert consumer.poll(QUIET_S) is None
            assert [topic.offset(timestamp) for timestamp in (EARLIEST, LATEST_TIERED, EARLIEST_LOCAL)] == [0, 19, 20]

            # A broker also starts without its store.
            broker.kill()
            broker.start()
            topic.add()
            assert topic.read(offset=20) == topic.values[0][20:]
            assert error_at(topic, 0) == RETRIABLE
        assert [message.value().decode() for message in consumer.consume(40, 30)] == topic.values[0]
    topic.wait_released()
    assert topic.read() == topic.values[0]


def test_a_topic_that_is_deleted_while_the_store_is_down_leaves_it_later(broker, store):
    topic = Topic.create(broker)
    topic.add_objects(1)
    with down(store):
        topic.client.delete(topic.name)
        time.sleep(QUIET_S)
    store.wait_until_gone(topic)


def test_a_damaged_object_is_uploaded_again_before_its_local_copy_goes(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(1)
    other = store.objects(topic)[0].read_bytes()
    # The first ones are then listed in a page.
    for damage in [*DAMAGES.values()] * 2:
        before = set(store.objects(topic))
        topic.add_objects(1)
        (path,) = (path for path in set(store.objects(topic)) - before if not path.read_bytes().startswith(b"MRTP"))
        damage(path, other)
    topic.release()
    assert topic.read() == topic.values[0]


def test_a_damaged_object_without_another_copy_is_a_retriable_error_and_is_named(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(1 + len(DAMAGES))
    topic.release()
    # It forgets the indexes.
    broker.kill()
    broker.start()
    sound, *paths = store.objects(topic)
    contents = [path.read_bytes() for path in paths]
    for number, (path, (name, damage)) in enumerate(zip(paths, DAMAGES.items(), strict=True), 1):
        damage(path, sound.read_bytes())
        assert error_at(topic, 10 * number) == RETRIABLE, name
    wait("it names the object", lambda: store.name(paths[0]) in broker.log_text())
    assert error_at(topic, 0) == OK
    topic.add()
    assert topic.read(offset=10 * len(paths) + 10) == topic.values[0][-10:]

    for path, content in zip(paths, contents, strict=True):
        path.write_bytes(content)
    for offset in range(0, len(topic.values[0]), 10):
        wait_until_readable(topic, offset)
    assert topic.read() == topic.values[0]


def without_its_page(broker, store, objects=0):
    """A topic whose records are only in the store. That has lost its page, and so many of the page's last objects."""
    topic = Topic.create(broker, TIERED)
    topic.add_objects(10)
    topic.release()
    broker.kill()
    (page,) = store.pages(topic)
    listed = [path for path in store.objects(topic) if path != page][:9]
    for path in [page, *listed[9 - objects:]]:
        path.unlink()
    broker.start()
    return topic, page


def test_a_lost_page_is_rebuilt_when_a_consumer_needs_it(broker, store):
    topic, page = without_its_page(broker, store)
    wait_until_readable(topic, 0)
    assert topic.read() == topic.values[0]
    assert store.name(page) in broker.log_text() and len(store.pages(topic)) == 1


def test_delete_records_gets_past_a_page_that_cannot_be_rebuilt(broker, store):
    topic, page = without_its_page(broker, store, objects=1)
    assert error_at(topic, 0) == RETRIABLE
    wait("it names the page", lambda: store.name(page) in broker.log_text())
    wait("it says what is missing", lambda: "no object has the offsets 80 to 89" in broker.log_text())
    # The next page cannot begin with the objects of the lost one.
    topic.add_objects(10)
    topic.release()
    assert topic.delete_records(90) == 90
    assert topic.read() == topic.values[0][90:]
    assert topic.delete_records(-1) == 200
    store.wait_until_gone(topic)


def test_a_store_of_another_cluster_is_left_alone(make_broker, broker, store):
    theirs = Topic.create(broker)
    theirs.add()
    theirs.wait_released()
    (folder,) = store.folder.iterdir()
    second = make_broker(settings=store.settings())
    ours = Topic.create(second)
    ours.add()
    wait("it names the other cluster", lambda: folder.name in second.log_text())
    time.sleep(QUIET_S)
    assert list(store.folder.iterdir()) == [folder]
    assert (ours.offset(LATEST_TIERED), ours.offset(EARLIEST_LOCAL)) == (-1, 0)
    assert (ours.read(), theirs.read()) == (ours.values[0], theirs.values[0])


def test_an_empty_folder_in_place_of_the_store_costs_no_record(broker, store, tmp_path):
    """As when a network file system is not mounted."""
    topic = Topic.create(broker, TIERED)
    topic.add_objects(1)
    topic.release()
    topic.add_objects(1)
    broker.kill()
    with replaced(store, Store(tmp_path / "empty").folder):
        broker.start()
        topic.add()
        topic.configure({"local.retention.ms": 1})
        wait("it says why", lambda: "remote.storage.url" in broker.log_text())
        time.sleep(QUIET_S)
        assert error_at(topic, 0) == RETRIABLE
        assert (topic.offset(EARLIEST), topic.offset(EARLIEST_LOCAL)) == (0, 10)
        assert store.files() == []
    topic.wait_released()
    wait_until_readable(topic, 0)
    assert topic.read() == topic.values[0]


def test_a_store_that_is_emptied_under_a_running_broker_takes_no_local_record(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(2)
    (folder,) = store.folder.iterdir()
    shutil.move(folder, store.folder.with_name("removed"))
    topic.configure({"local.retention.ms": 1})
    topic.add()
    wait("it says why", lambda: "remote.storage.url" in broker.log_text())
    time.sleep(QUIET_S)
    assert topic.offset(EARLIEST_LOCAL) == 0 and topic.read() == topic.values[0]


def test_a_broker_that_is_started_without_its_store_setting_deletes_nothing(broker):
    topic = Topic.create(broker)
    topic.add()
    topic.wait_released()
    broker.kill()
    url = broker.settings.pop("remote.storage.url")
    broker.start()
    topic.add()
    assert error_at(topic, 0) == RETRIABLE
    wait("it says why", lambda: "remote.storage.url" in broker.log_text())
    time.sleep(QUIET_S)
    assert (topic.offset(EARLIEST), topic.offset(EARLIEST_LOCAL)) == (0, 10)
    broker.kill()
    broker.settings["remote.storage.url"] = url
    broker.start()
    assert topic.read() == topic.values[0]
