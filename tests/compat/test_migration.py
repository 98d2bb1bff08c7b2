"""docs/migration.md: a topic moves from Apache Kafka to a broker of this checkout."""

import json
import os
import re
import subprocess
import time
import uuid
from datetime import UTC, datetime

import pytest
from conftest import BINARY, ROOT, clean_environment
from confluent_kafka import TIMESTAMP_CREATE_TIME, Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from kafka_tools import JAVA, apache_kafka, needs_java
from timing import limit

pytestmark = needs_java

COUNT = 500
# Timestamp of the first record, ms: recent, or retention would delete records while they are
# copied.
START = int(time.time() * 1000) - 3_600_000
GUIDE = (ROOT / "docs/migration.md").read_text()
ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}


@pytest.fixture
def kafka(tmp_path):
    """The address of an Apache Kafka of one node."""
    with apache_kafka(tmp_path, ACLS) as address:
        yield address


def produce(bootstrap, first, last):
    """Returns the partition of each record."""
    producer, partitions = Producer({"bootstrap.servers": bootstrap}), {}

    def done(error, message):
        assert not error, error
        partitions[int(message.value())] = message.partition()

    for n in range(first, last):
        producer.produce("orders", key=str(n % 7), value=str(n), headers={"n": str(n)},
                         timestamp=START + n, on_delivery=done)
    assert producer.flush(60) == 0
    return partitions


def copied(bootstrap, count):
    """As many records of the topic, by their values."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": str(uuid.uuid4()), "auto.offset.reset": "earliest",
                         "topic.metadata.refresh.interval.ms": 500})
    consumer.subscribe(["orders"])
    found, deadline = {}, time.monotonic() + limit(60)
    while len(found) < count and time.monotonic() < deadline:
        for m in consumer.consume(1000, 0.5):
            if not m.error():
                assert int(m.value()) not in found, "it is copied once"
                found[int(m.value())] = (m.partition(), m.key(), m.headers(), m.timestamp())
    consumer.close()
    return found


def mirror(folder, source, target):
    """Starts the connector with the files that the guide shows."""
    worker, connector = re.findall(r"```properties\n(.*?)```", GUIDE, re.DOTALL)
    folder.mkdir()
    (folder / "worker").write_text(worker.replace("millrace:9092", target).replace("=mirror.offsets", f"={folder}/offsets")
                                   + "listeners=http://127.0.0.1:0\noffset.flush.interval.ms=500\n")
    (folder / "mirror").write_text(connector.replace("millrace:9092", target).replace("kafka:9092", source))
    with open(folder / "log", "w") as log:
        return subprocess.Popen([*JAVA, "org.apache.kafka.connect.cli.ConnectStandalone", folder / "worker", folder / "mirror"],
                                stdout=log, stderr=log)


def has_caught_up(folder, source, target):
    """Runs the guide's comparison of the two clusters."""
    (script,) = [block for block in re.findall(r"```sh\n(.*?)```", GUIDE, re.DOTALL) if "diff" in block]
    script = f'millrace() {{ "{BINARY}" "$@"; }}\n' + script.replace("millrace:9092", target).replace("kafka:9092", source)
    done = subprocess.run(["sh", "-c", script], cwd=folder, env=clean_environment(), capture_output=True, text=True)
    assert done.stderr == ""
    return done.returncode == 0


def acl(bootstrap, *arguments):
    command = [BINARY, "acl", *arguments, "--output", "json", "--bootstrap", bootstrap]
    return json.loads(subprocess.run(command, check=True, capture_output=True, env=clean_environment()).stdout)


def test_a_topic_moves_from_kafka(kafka, make_broker, tmp_path):
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic("orders", 3, 1)])["orders"].result(60)
    partitions = produce(kafka, 0, COUNT)
    acl(kafka, "add", "--user", "*", "--topic", "orders", "--operation", "read")
    acl(kafka, "add", "--user", "guest", "--topic", "ord*", "--operation", "read", "--deny")
    broker = make_broker(settings=ACLS)
    connector = mirror(tmp_path / "to", kafka, broker.bootstrap)
    try:
        assert len(copied(broker.bootstrap, COUNT)) == COUNT
        partitions |= produce(kafka, COUNT, 2 * COUNT)
        assert copied(broker.bootstrap, 2 * COUNT) == {
            n: (partition, b"%d" % (n % 7), [("n", b"%d" % n)], (TIMESTAMP_CREATE_TIME, START + n))
            for n, partition in partitions.items()
        }
    finally:
        connector.kill()
        connector.wait(30)
    assert acl(broker.bootstrap, "list") == [], "the permission is not copied without the denial"
    assert has_caught_up(tmp_path, kafka, broker.bootstrap)
    produce(kafka, 2 * COUNT, 2 * COUNT + 1)
    assert not has_caught_up(tmp_path, kafka, broker.bootstrap)
    # A group goes on by time: from the record with that timestamp.
    at = datetime.fromtimestamp((START + 500) / 1000, UTC).isoformat(timespec="milliseconds")
    seek = ["group", "seek", "billing", "--topic", "orders", "--to", at, "--bootstrap", broker.bootstrap]
    subprocess.run([BINARY, *seek], check=True, env=clean_environment())
    read = ["consume", "orders", "--group", "billing", "--bootstrap", broker.bootstrap]
    rest = subprocess.run([BINARY, *read], check=True, capture_output=True, text=True, env=clean_environment()).stdout
    assert sorted(map(int, rest.split())) == list(range(500, 2 * COUNT))


def test_large_records_are_copied_and_aborted_ones_are_not(kafka, make_broker, tmp_path):
    admin = AdminClient({"bootstrap.servers": kafka})
    admin.create_topics([NewTopic("orders", 1, 1, config={"max.message.bytes": "3000000"})])["orders"].result(60)
    producer = Producer({"bootstrap.servers": kafka, "transactional.id": "shop", "message.max.bytes": 20_000_000,
                         "compression.type": "lz4"})
    producer.init_transactions(60)
    # The second is within the topic's limit only while it is compressed.
    committed = [os.urandom(2_500_000), b"long " * 2_000_000, b"last"]
    for values, end in [([b"aborted"], producer.abort_transaction), (committed, producer.commit_transaction)]:
        producer.begin_transaction()
        for value in values:
            producer.produce("orders", value)
            assert producer.flush(60) == 0
        end(60)
    broker = make_broker()
    connector = mirror(tmp_path / "to", kafka, broker.bootstrap)
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest",
                         "topic.metadata.refresh.interval.ms": 500})
    try:
        consumer.subscribe(["orders"])
        found, deadline = [], time.monotonic() + limit(60)
        while len(found) < len(committed) and time.monotonic() < deadline:
            found += [m.value() for m in consumer.consume(10, 0.5) if not m.error()]
    finally:
        consumer.close()
        connector.kill()
        connector.wait(30)
    assert [len(value) for value in found] == [len(value) for value in committed]
    assert found == committed
    assert has_caught_up(tmp_path, kafka, broker.bootstrap)
