"""Tiered topics on one node: clients read old offsets as they do new ones, and what is deleted leaves the store."""

import contextlib
import json
import os
import random
import struct
import time

import commands
import compacted
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import Broker
from frames import answer, connect, flexible
from kafka import KafkaConsumer
from kafka import TopicPartition as KafkaPythonPartition
from kafka.protocol.consumer import FetchRequest, FetchResponse
from kafka_tools import TOOLS, needs_java, run
from raw_requests import fetch_partitions
from record_batches import batch, record
from share_requests import ACCEPT, SETTINGS, Queue
from tiering import (
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LARGEST_TIMESTAMP, LATEST, LATEST_TIERED, PAUSED, QUIET_S,
    REMOTE_ONLY, TIERED, Store, Topic,
)
from transaction_requests import ABORT, COMMIT, ERRORS, OK, Writer, visible, wait

SUBSCRIBE = 10000
# More than a catalog names itself, so that some are listed in a page.
MANY_OBJECTS = 12


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    return Store(tmp_path_factory.mktemp("store"))


@pytest.fixture(scope="module")
def broker(store):
    settings = {**SETTINGS, "transaction.state.log.num.partitions": 1, "log.retention.check.interval.ms": 50}
    broker = Broker(store.settings(settings))
    try:
        yield broker.start()
        assert broker.stop() == 0, broker.log_text()
    finally:
        broker.cleanup()


def now_ms():
    return int(time.time() * 1000)


def test_librdkafka_and_kafka_python_read_the_same_from_both_tiers(broker):
    topic, written = Topic.create(broker, TIERED), []
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        records = [*compacted.versions(25, first=len(written)), (None, b"no key"), (b"no value", None)]
        written += compacted.write(broker, topic.name, records, **{"compression.type": codec})
    batches = topic.batches()
    topic.release()
    assert topic.batches() == batches
    written += compacted.write(broker, topic.name, compacted.versions(15))

    assert compacted.read(broker, topic.name) == written
    with contextlib.closing(KafkaConsumer(bootstrap_servers=broker.bootstrap, consumer_timeout_ms=30_000)) as consumer:
        consumer.assign([KafkaPythonPartition(topic.name, 0)])
        # Inside a batch.
        consumer.seek(KafkaPythonPartition(topic.name, 0), 3)
        assert [(m.offset, m.key, m.value) for _, m in zip(written[3:], consumer, strict=False)] == written[3:]


@needs_java
def test_kafkas_tools_read_list_and_delete_old_offsets(broker, tmp_path):
    server = ["--bootstrap-server", broker.bootstrap]
    settings = [word for name, value in TIERED.items() for word in ("--config", f"{name}={value}")]
    run(TOOLS + "TopicCommand", *server, "--create", "--topic", "java", "--partitions", 1, *settings)
    lines = [f"line {number}" for number in range(100)]
    run(TOOLS + "ConsoleProducer", *server, "--topic", "java", "--compression-codec", "zstd", stdin="\n".join(lines))
    topic = Topic(broker, "java")
    topic.release()
    deleted = tmp_path / "deleted.json"
    deleted.write_text(json.dumps({"version": 1, "partitions": [{"topic": "java", "partition": 0, "offset": 7}]}))
    assert "low_watermark: 7" in run(TOOLS + "DeleteRecordsCommand", *server, "--offset-json-file", deleted)

    places = {"earliest": 7, "earliest-local": 100, "latest-tiered": 99, "earliest-pending-upload": 100, "1": 7}
    for place, offset in places.items():
        assert f"java:0:{offset}" in run(TOOLS + "GetOffsetShell", *server, "--topic", "java", "--time", place).split()
    printed = run(TOOLS + "consumer.ConsoleConsumer", *server, "--topic", "java", "--partition", 0,
                  "--offset", "earliest", "--max-messages", 93, "--isolation-level", "read_committed")
    assert [line for line in printed.splitlines() if line.startswith("line")] == lines[7:]


def test_list_offsets_tells_where_the_tiers_begin_and_end(broker):
    def places(topic):
        asked = [EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, LATEST]
        return [topic.offset(timestamp) for timestamp in asked]

    plain = Topic.create(broker, {"retention.ms": -1})
    plain.add()
    assert places(plain) == [0, 0, -1, -1, 10]

    topic = Topic.create(broker, TIERED | PAUSED)
    topic.add()
    wait("the leader has begun its catalog", lambda: topic.offset(EARLIEST_PENDING_UPLOAD) != -1)
    assert places(topic) == [0, 0, -1, 0, 10]
    assert topic.listed(LATEST_TIERED) == (-1, -1, -1)
    topic.configure(dict.fromkeys(PAUSED))
    topic.wait_uploaded()
    assert places(topic) == [0, 0, 9, 10, 10]
    topic.release()
    topic.configure(PAUSED)
    topic.add()
    assert places(topic) == [0, 10, 9, 10, 20]
    epoch = topic.listed(LATEST)[2]
    for timestamp in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD):
        assert topic.listed(timestamp)[1:] == (-1, epoch), timestamp


def test_fetch_and_produce_tell_the_start_of_both_tiers(broker):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(2)
    topic.release()
    for start in (0, 4):
        assert topic.delete_records(start) == start
        topic.add()
        assert topic.client.response.responses[0].partition_responses[0].log_start_offset == start
        for offset in (start, 25):
            told = topic.fetched(offset)
            assert (told.error_code, told.log_start_offset, told.high_watermark) == (0, start, len(topic.values[0]))
    assert [ERRORS[topic.fetched(offset).error_code] for offset in (3, 41)] == ["OFFSET_OUT_OF_RANGE"] * 2


def test_offsets_are_found_by_time(broker):
    topic, choose, times = Topic.create(broker, TIERED), random.Random(1), []

    def add(codec, around):
        some = [around + choose.randrange(300) for _ in range(4)]
        records = [record(index, at - some[0]) for index, at in enumerate(some)]
        assert topic.client.produce(topic.name, 0, batch(records, codec, times=(some[0], max(some)))) == OK
        times.extend(some)

    def check(start):
        kept = list(enumerate(times))[start:]
        for asked in {0, *times, *(at + 1 for at in times)}:
            first = next(((offset, at) for offset, at in kept if at >= asked), (-1, -1))
            assert topic.listed(asked)[:2] == first, asked
        assert topic.listed(LARGEST_TIMESTAMP)[:2] == max(kept, key=lambda found: found[1])

    # Times go back within batches and between objects. The largest is in a page.
    for number in range(MANY_OBJECTS):
        add(number % 5, 5_000 if number == 6 else 1_000 + 100 * number)
        topic.wait_uploaded()
    topic.release()
    add(0, 3_000)
    check(0)
    add(1, 6_000)
    assert topic.delete_records(9) == 9
    check(9)


def test_aborted_transactions_are_hidden_across_objects_and_the_local_start(broker):
    topic, committed = Topic.create(broker), []
    long, short, late = (Writer(topic.client, 2).started() for _ in range(3))

    def write(writer, is_committed, count=1):
        for _ in range(count):
            offset = topic.offset(LATEST)
            # Five of these fill a chunk of an object.
            value = f"{offset} ".ljust(220_000, ".")
            assert writer.write(topic.name, 0, value) == OK
            committed.extend([offset] * is_committed)

    write(long, ABORT, 2)
    write(short, COMMIT, 4)
    assert short.end(COMMIT) == OK
    write(long, ABORT)
    # `late` holds the last stable offset, and so ends an object, in the middle of `long`.
    middle = topic.offset(LATEST)
    write(late, ABORT)
    write(long, ABORT)
    assert topic.offset(LATEST_TIERED) == -1
    assert long.end(ABORT) == OK
    topic.wait_for(EARLIEST_LOCAL, middle)
    write(long, COMMIT)
    assert long.end(COMMIT) == OK
    assert (topic.offset(LATEST_TIERED), topic.offset(LATEST, committed=True)) == (middle - 1, middle)
    topic.configure(PAUSED)
    assert late.end(ABORT) == OK
    topic.client.wait_until_stable(topic.name)

    def check():
        assert [offset for offset, *_ in compacted.read(broker, topic.name)] == committed
        for offset in range(topic.offset(LATEST)):
            shown = [int(value.split()[0]) for value in visible(topic.fetched(offset, committed=True))]
            assert shown == [later for later in committed if later >= offset][: len(shown)], offset
            assert offset not in committed or shown, offset

    check()
    topic.configure(dict.fromkeys(PAUSED))
    topic.release()
    check()


def test_a_share_group_behind_the_local_start_gets_every_record(broker):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(3)
    with contextlib.closing(Queue(broker.bootstrap, topic=topic.name).assigned()) as queue:
        worker = queue.worker()
        assert wait("records", lambda: worker.take(count=5, exact=True)) == [(0, 4, 1)]
        topic.release()
        topic.add()
        # Its locks end with its session.
        assert worker.fetch(ShareSessionEpoch=-1) == OK
        worker, deliveries = queue.worker(), {}
        while len(deliveries) < 40:
            ranges = worker.take()
            assert ranges, f"no record after {sorted(deliveries)}"
            for first, last, count in ranges:
                assert set(range(first, last + 1)) <= set(worker.sent())
                deliveries |= dict.fromkeys(range(first, last + 1), count)
            assert worker.acknowledge(*[(first, last, ACCEPT) for first, last, _ in ranges]) == OK
        assert deliveries == {offset: 2 if offset < 5 else 1 for offset in range(40)}
        wait("all is acknowledged", lambda: queue.start_offset() == 40)
    with contextlib.closing(Queue(broker.bootstrap, topic=topic.name).assigned()) as queue:
        worker = queue.worker()
        assert wait("records", worker.take)[0][0] == 0


def test_a_subscription_is_pushed_old_records_and_then_new_ones(broker):
    topic = Topic.create(broker, TIERED, partitions=2)
    for partition in range(2):
        topic.add_objects(3, partition=partition)
    topic.release()
    partitions = b"".join(struct.pack(">iiqiqi", index, -1, 0, -1, -1, 1 << 20) + b"\0" for index in range(2))
    body = struct.pack(">bii", 0, 1 << 20, 1 << 20) + b"\2" + topic.id.bytes + b"\3" + partitions + b"\0\1"
    pushed = {0: [], 1: []}
    with connect(broker) as connection:
        connection.sendall(flexible(SUBSCRIBE, 18, body))
        for _ in range(2):
            while pushed != topic.values:
                push = FetchResponse.decode(answer(connection)[5:], version=18)
                for told in (told for of_topic in push.responses for told in of_topic.partitions):
                    assert told.error_code == 0
                    pushed[told.partition_index] += visible(told)
            topic.add()


def test_a_waiting_fetch_is_answered_when_its_download_ends(broker):
    topic = Topic.create(broker)
    topic.add()
    topic.wait_released()
    # The connection gives up after 10 s.
    with connect(broker) as connection:
        assert fetch_partitions(connection, topic.name, {0: 0}, wait_ms=60_000)[0] > 0


def test_many_partitions_are_read_at_once_through_a_small_cache(make_broker, tmp_path):
    # The cache has 4 MiB for 24 MB.
    broker = make_broker(settings=Store(tmp_path).settings({"memory": "64MiB", "cores": 1}))
    topic = Topic.create(broker, TIERED | PAUSED, partitions=16)
    values = [os.urandom(100_000) for _ in range(15)]
    producer = Producer({"bootstrap.servers": broker.bootstrap, "batch.num.messages": 1, "enable.idempotence": True})
    for partition in range(16):
        for value in values:
            producer.produce(topic.name, value, partition=partition)
    assert producer.flush(60) == 0
    topic.configure(dict.fromkeys(PAUSED))
    topic.release()

    def bytes_by_partition():
        partitions = [{"partition": index, "fetch_offset": 0, "partition_max_bytes": 250_000} for index in range(16)]
        told = topic.client.ask(broker.port, FetchRequest, 12, max_wait_ms=300, min_bytes=400_000, max_bytes=450_000,
                                topics=[{"topic": topic.name, "partitions": partitions}])
        assert {partition.error_code for partition in told.responses[0].partitions} == {0}
        return [len(partition.records) for partition in told.responses[0].partitions if partition.records]

    sizes = wait("records", bytes_by_partition)
    assert max(sizes) <= 250_000 and sum(sizes) <= 450_000, sizes

    found = {partition: [] for partition in range(16)}
    conf = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "error", "check.crcs": True}
    with contextlib.closing(Consumer({**conf, "max.partition.fetch.bytes": 250_000})) as consumer:
        consumer.assign([TopicPartition(topic.name, partition, 0) for partition in found])
        for _ in range(16 * len(values)):
            message = consumer.poll(30)
            assert message is not None and not message.error(), {p: len(some) for p, some in found.items()}
            found[message.partition()].append(values.index(message.value()))
    assert found == {partition: list(range(len(values))) for partition in found}


def test_local_retention_by_size_keeps_the_newest_records_on_the_disk(broker):
    topic = Topic.create(broker, TIERED | {"local.retention.bytes": 25_000})
    topic.add_objects(6, size=1_000)
    topic.wait_for(EARLIEST_LOCAL, 30)
    time.sleep(QUIET_S)
    assert topic.offset(EARLIEST_LOCAL) == 30
    assert topic.read() == topic.values[0]


def test_records_from_the_future_leave_the_disk(broker):
    topic = Topic.create(broker)
    topic.add(timestamp_ms=now_ms() + 1_800_000)
    topic.wait_released()


def test_retention_by_time_reaches_the_store_and_counts_from_the_append(broker, store):
    topic = Topic.create(broker, TIERED | {"retention.ms": 3_600_000})
    topic.add_objects(3, timestamp_ms=now_ms() - 7_200_000)
    expired = store.objects(topic)
    topic.add_objects(MANY_OBJECTS - 3)
    topic.release()
    assert topic.offset(EARLIEST) == 0
    topic.add_objects(1, timestamp_ms=now_ms() + 1_800_000)
    topic.configure({"retention.ms": 1})
    wait("the objects are deleted", lambda: not any(path.exists() for path in expired))
    topic.wait_for(EARLIEST, 10 * MANY_OBJECTS)
    assert topic.read() == topic.values[0][10 * MANY_OBJECTS:]


def test_retention_by_time_empties_the_store(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(MANY_OBJECTS)
    topic.release()
    topic.configure({"retention.ms": 1})
    store.wait_until_gone(topic)
    assert topic.offset(EARLIEST) == topic.offset(LATEST) == 10 * MANY_OBJECTS


def test_retention_by_size_counts_both_tiers_and_each_record_once(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(4, size=1_000)
    topic.release()
    topic.add_objects(2, size=1_000)
    kept = store.objects(topic)[2:]
    topic.configure({"retention.bytes": 35_000})
    wait("two objects are deleted", lambda: store.objects(topic) == kept)
    assert topic.offset(EARLIEST) == 20 and topic.read() == topic.values[0][20:]


def test_delete_records_reaches_the_store(broker, store):
    topic = Topic.create(broker, TIERED)
    topic.add_objects(2)
    first, second = store.objects(topic)
    topic.add_objects(MANY_OBJECTS - 2)
    topic.release()
    assert topic.delete_records(15) == 15
    wait("the first object is deleted", lambda: not first.exists())
    assert second.exists()
    assert [value.decode() for *_, value in compacted.read(broker, topic.name)] == topic.values[0][15:]
    assert topic.delete_records(3) == 15
    assert topic.delete_records(10 * MANY_OBJECTS + 1) == "OFFSET_OUT_OF_RANGE"

    # Beyond the uploaded end, and inside a batch at which the next upload begins.
    topic.configure(PAUSED)
    topic.add()
    start = 10 * MANY_OBJECTS + 5
    assert topic.delete_records(start) == start
    store.wait_until_gone(topic)
    assert topic.offset(EARLIEST) == topic.offset(EARLIEST_PENDING_UPLOAD) == start
    topic.configure(dict.fromkeys(PAUSED))
    topic.release()
    assert topic.offset(EARLIEST) == start and topic.read() == topic.values[0][start:]
    assert topic.delete_records(-1) == start + 5
    store.wait_until_gone(topic)


def test_a_deleted_topic_leaves_nothing_and_its_successor_begins_empty(broker, store):
    old, other = Topic.create(broker, partitions=2), Topic.create(broker)
    other.add()
    old.add_objects(MANY_OBJECTS)
    old.add_objects(1, partition=1)
    old.client.delete(old.name)
    new = Topic.create(broker, name=old.name)
    new.add(3)
    store.wait_until_gone(old)
    for topic in (new, other):
        topic.wait_released()
        assert topic.read() == topic.values[0]


def test_tiering_is_turned_on_for_a_topic_with_history_and_off_again(broker, store):
    topic = Topic.create(broker, {"retention.ms": -1, "segment.bytes": 16384})
    for _ in range(5):
        topic.add(size=1_000)
    assert topic.delete_records(13) == 13
    topic.configure(TIERED)
    topic.release()
    topic.add_objects(1)
    assert topic.offset(EARLIEST) == 13 and topic.read() == topic.values[0][13:]

    off = {"remote.storage.enable": "false"}
    assert "remote.log.delete.on.disable" in topic.try_configure(off)
    topic.configure(off | {"remote.log.delete.on.disable": "true", "remote.storage.backup": "false"})
    store.wait_until_gone(topic)
    assert [topic.offset(timestamp) for timestamp in (EARLIEST, LATEST_TIERED)] == [50, -1]
    assert topic.read() == topic.values[0][50:]

    topic.configure(TIERED)
    topic.release()
    assert topic.offset(EARLIEST) == 50 and topic.read() == topic.values[0][50:]


def test_an_upload_that_a_change_of_tiering_overtakes_leaves_no_object(make_broker, tmp_path):
    store, rate = Store(tmp_path), "remote.log.manager.copy.max.bytes.per.second"
    broker = make_broker(settings=store.settings({rate: 1}))
    topic = Topic.create(broker, {"retention.ms": -1, "remote.storage.backup": "true"})
    topic.add(size=1_000)
    # The backup's upload begins, and waits for the rate. The tier uploads nothing.
    time.sleep(QUIET_S)
    topic.configure(TIERED | {"remote.copy.lag.ms": 3_600_000})
    commands.run(broker, "config", "set", "broker", "default", f"{rate}=1000000000")
    time.sleep(QUIET_S)
    store.wait_until_gone(topic)
    assert topic.read() == topic.values[0]


def test_a_topic_that_copies_no_more_keeps_both_tiers(broker, store):
    topic = Topic.create(broker)
    topic.add()
    topic.wait_released()
    objects = store.objects(topic)
    topic.configure(PAUSED)
    topic.add()
    time.sleep(QUIET_S)
    assert store.objects(topic) == objects and topic.offset(EARLIEST_LOCAL) == 10
    assert topic.read() == topic.values[0]


def test_uploads_wait_for_either_lag(broker):
    # Each batch has a segment of its own.
    topic = Topic.create(broker, TIERED | {"remote.copy.lag.ms": 3_600_000, "segment.bytes": 16384})
    for _ in range(5):
        topic.add(size=2_000)
    time.sleep(QUIET_S)
    assert topic.offset(LATEST_TIERED) == -1
    topic.configure({"remote.copy.lag.bytes": 30_000})
    topic.wait_for(LATEST_TIERED, 29)
    time.sleep(QUIET_S)
    assert topic.offset(LATEST_TIERED) == 29
    topic.configure({"remote.copy.lag.ms": 1_000})
    topic.wait_uploaded()


def test_both_tiers_and_their_leader_epochs_survive_kills(make_broker, tmp_path):
    store = Store(tmp_path)
    broker = make_broker(settings=store.settings())
    topic, epochs = Topic.create(broker, REMOTE_ONLY), []
    # Kills come before an upload, after it, and after the local copy has gone.
    for until in (lambda: None, topic.wait_uploaded, topic.wait_released):
        topic.add_objects(3)
        topic.add()
        epochs.append(topic.listed(LATEST)[2])
        until()
        broker.kill()
        broker.start()
        assert topic.offset(EARLIEST) == 0 and topic.read() == topic.values[0]
    assert topic.delete_records(55) == 55
    broker.kill()
    broker.start()
    assert topic.listed(EARLIEST) == (55, -1, epochs[1]) and topic.read() == topic.values[0][55:]
    topic.client.delete(topic.name)
    broker.kill()
    broker.start()
    store.wait_until_gone(topic)
