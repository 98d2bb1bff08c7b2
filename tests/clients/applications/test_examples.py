"""The programs of examples/, which scripts/test.sh builds beside the broker."""

import json
import re
import signal
import struct

import kafka_tools
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from conftest import ROOT
from faults import ROUNDS, Faults, example, sizes, start_cluster
from programs import EXAMPLES, SOURCES
from shell import run

pytestmark = pytest.mark.runs("examples")

SYMBOLS = ["ACME", "GLOBEX", "INITECH", "UMBRELLA"]


def create_topics(cluster):
    cluster.create("ticks", partitions=4, replicas=len(cluster.nodes))
    cluster.create("bars", partitions=1, replicas=len(cluster.nodes))


def latest(totals):
    """What `totals` has last printed for each symbol: ticks, shares, lowest and highest price."""
    lines = re.findall(r'"(\w+)": (\d+) ticks, (\d+) shares, (\d+) to (\d+) cents\n', totals.printed())
    return {symbol: tuple(map(int, numbers)) for symbol, *numbers in lines}


def fed(count, times):
    """The totals after so many runs of `feed COUNT`."""
    totals = {}
    for index, symbol in enumerate(SYMBOLS):
        numbers = range(index, count, len(SYMBOLS))
        cents = [1_000 + n % 499 for n in numbers]
        totals[symbol] = (times * len(numbers), times * sum(1 + n % 97 for n in numbers), min(cents), max(cents))
    return totals


def test_the_readme_shows_the_example_that_runs(tmp_path):
    (shown,) = re.findall(r"```rust\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert shown == (ROOT / "examples/src/bin/hello.rs").read_text()
    printed = run(tmp_path, f"millrace serve --cores 1 > log 2>&1 &\nlistens 127.0.0.1:9092\n{EXAMPLES / 'hello'}\n")
    assert printed == "ACME costs 1250 cents\n"


def test_the_readmes_lines_read_a_value_at_any_address_without_a_copy(tmp_path):
    """`hello` asserts that. Each byte of a key moves the value in the receive buffer."""
    (shown,) = re.findall(r"^rkyv = .*", (ROOT / "README.md").read_text(), re.MULTILINE)
    assert shown in (ROOT / "examples/Cargo.toml").read_text().splitlines()
    hello = EXAMPLES / "hello"
    printed = run(tmp_path, f"""
        millrace serve --cores 1 > log 2>&1 &
        listens 127.0.0.1:9092
        {hello}
        millrace consume quotes --output json > quote
        for key in k kk kkk kkkk kkkkk kkkkkk kkkkkkk; do
            millrace topic delete quotes --yes > /dev/null
            millrace topic create quotes --partitions 1 > /dev/null
            sed 's/"key":null/"key":"'$key'"/' quote | grep $key | millrace produce quotes --input json
            {hello}
        done""")
    assert printed == "ACME costs 1250 cents\n" * 8


def read(cluster, topic, is_enough):
    """The keys and values of a topic with one partition, as soon as they are enough."""
    consumer, records = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader"}), []
    consumer.assign([TopicPartition(topic, 0, 0)])
    cluster.wait(f"records of {topic}", lambda: records.extend(consumer.consume(10_000, 0.1)) or is_enough(records))
    consumer.close()
    return records


def test_the_service_of_the_clients_readme_loses_no_order_and_repeats_none_after_sigterm(make_cluster):
    shown = re.search(r"```rust\n(.*?)```", (ROOT / "net/client/README.md").read_text(), re.DOTALL)[1]
    assert shown == (ROOT / "examples/src/bin/service.rs").read_text()
    cluster, count = start_cluster(make_cluster, 1), 3_000
    for topic in ("orders", "orders.invalid"):
        cluster.create(topic, partitions=1, replicas=1)
    cluster.create("invoices", partitions=1, replicas=1, **{"max.message.bytes": "1000"})
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("orders", b"no JSON", b"key")
    # The broker refuses the invoice of the last order.
    for number, order in enumerate([*map(str, range(count)), "x" * 2000]):
        producer.produce("orders", json.dumps({"id": order, "cents": number}))
    assert producer.flush(30) == 0

    def committed():
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"})
        (found,) = consumer.committed([TopicPartition("orders", 0)], 30)
        consumer.close()
        return found.offset

    service = example(cluster, "service")
    service.wait("the backlog is begun", lambda: "not an order" in service.printed())
    service.process.send_signal(signal.SIGTERM)
    service.finish()
    assert 1 <= committed() <= count

    service.start()
    assert service.process.wait(120) == 1 and "NotDelivered" in service.printed(), service.context()
    assert committed() <= count + 1, "the order that has failed is read again"
    invoices = read(cluster, "invoices", lambda records: len(records) >= count)
    assert [json.loads(invoice.value()) for invoice in invoices] == [{"order": str(n), "cents": n} for n in range(count)]
    assert [(record.key(), record.value()) for record in read(cluster, "orders.invalid", len)] == [(b"key", b"no JSON")]


@pytest.mark.soak
@pytest.mark.parametrize("nodes", sizes(in_ci=1))
def test_the_pipeline_counts_each_tick_once_through_kills(make_cluster, nodes):
    cluster = start_cluster(make_cluster, nodes)
    create_topics(cluster)
    faults, aggregate, totals = Faults(cluster), example(cluster, "aggregate"), example(cluster, "totals")
    count, runs = 20_000, 3 * ROUNDS
    for number in range(runs):
        commits = aggregate.printed().count("committed")
        feed = example(cluster, "feed", count)
        aggregate.wait("a commit", lambda commits=commits: aggregate.printed().count("committed") > commits)
        if number % 3 == 1:
            faults.kill()
        else:
            aggregate.close()
            aggregate.start()
        feed.finish()
    totals.wait("the totals", lambda: latest(totals) == fed(count, runs))
    # Ticks that were read twice would show before these, which follow in every partition.
    example(cluster, "feed", count).finish()
    totals.wait("the last totals", lambda: latest(totals) == fed(count, runs + 1))


@kafka_tools.needs_java
def test_java_and_librdkafka_write_and_read_the_same_bytes(make_cluster):
    cluster = start_cluster(make_cluster, 1)
    create_topics(cluster)

    def tick(symbol, cents, shares):
        # rkyv keeps a string of up to eight bytes inline.
        return struct.pack("<8sQI", symbol, cents, shares)

    # Another client states a type by the headers that the type's own producer writes.
    headers = [("rkyv.layout", bytes.fromhex("6b8109dab027891d")), ("rkyv", bytes.fromhex("91ddd1b90000000114"))]
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("ticks", b"no tick", partition=0)
    producer.produce("ticks", tick(b"RDKAFKA1", 1_000, 3), partition=0, headers=headers)
    assert producer.flush(30) == 0
    stated = [part for name, value in headers for part in (name, value.hex())]
    kafka_tools.run_alone(SOURCES / "java/ProduceBytes.java", cluster.bootstrap, "ticks", tick(b"FROMJAVA", 65, 66).hex(), *stated)

    aggregate, totals = example(cluster, "aggregate"), example(cluster, "totals")
    totals.wait("the totals", lambda: latest(totals) == {"RDKAFKA1": (1, 3, 1_000, 1_000), "FROMJAVA": (1, 66, 65, 65)})
    assert re.search(r"skipped: .*offset 0", aggregate.printed()), aggregate.printed()

    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"})
    consumer.assign([TopicPartition("bars", 0, 0)])
    bars = {bar.key(): struct.unpack("<4Q", bar.value()) for bar in consumer.consume(2, 30)}
    consumer.close()
    assert bars == {b"RDKAFKA1": (1, 3, 1_000, 1_000), b"FROMJAVA": (1, 66, 65, 65)}
    printed = kafka_tools.run(
        kafka_tools.TOOLS + "consumer.ConsoleConsumer", "--bootstrap-server", cluster.bootstrap, "--topic", "bars",
        "--partition", 0, "--offset", "earliest", "--max-messages", 2, "--isolation-level", "read_committed",
        "--value-deserializer", "org.apache.kafka.common.serialization.BytesDeserializer",
    )
    assert "".join(first + r"\x00" * 7 for first in (r"\x01", "B", "A", "A")) in printed
