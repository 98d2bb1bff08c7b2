"""Each client's transactional producer and `read_committed` consumer, on one node and on three.

Every program gets the bootstrap servers and one name for its topic, transactional id and group. In
each of three partitions it commits "first", aborts "aborted", and leaves "zombie" open. A second
producer with the same id commits "last" with the group's offset 1. The program prints "fenced" and
the error of the first producer's commit, and "read", the partition and the value of each record.

With `--apache-kafka` the tests of one node run against Apache Kafka. There sarama fails, because it
gives up when InitProducerId returns CONCURRENT_TRANSACTIONS.
"""

import asyncio
import functools
import pathlib
import re
import subprocess

import aiokafka
import confluent_kafka
import kafka
import kafka_tools
import pytest
from cluster import Cluster
from programs import GO, JS, MODULES, RUST, SOURCES
from transaction_requests import Client, unique

PARTITIONS = range(3)
TIMEOUT_S = 40


@pytest.fixture(scope="module", params=[1, 3], ids=["one_node", "three_nodes"])
def bootstrap(request, tmp_path_factory):
    nodes = request.param
    if nodes == 1 and request.config.getoption("apache_kafka"):
        with kafka_tools.apache_kafka(tmp_path_factory.mktemp("kafka")) as address:
            yield address
    else:
        cluster = Cluster(nodes, {"default.replication.factor": nodes, "min.insync.replicas": min(nodes, 2)}, cores=2)
        yield cluster.bootstrap
        cluster.cleanup()


def with_confluent_kafka(bootstrap, name):
    def start():
        producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "log_level": 0})
        producer.init_transactions(TIMEOUT_S)
        return producer

    def write(producer, value):
        producer.begin_transaction()
        for partition in PARTITIONS:
            producer.produce(name, value, partition=partition)
        assert producer.flush(TIMEOUT_S) == 0

    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": name, "enable.auto.commit": False})
    zombie = start()
    write(zombie, "first")
    zombie.commit_transaction(TIMEOUT_S)
    write(zombie, "aborted")
    zombie.abort_transaction(TIMEOUT_S)
    write(zombie, "zombie")
    successor = start()
    with pytest.raises(confluent_kafka.KafkaException) as refused:
        zombie.commit_transaction(TIMEOUT_S)
    printed = f"fenced {refused.value}\n"
    write(successor, "last")
    offsets = [confluent_kafka.TopicPartition(name, 0, 1)]
    successor.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_S)
    successor.commit_transaction(TIMEOUT_S)
    consumer.assign([confluent_kafka.TopicPartition(name, partition, 0) for partition in PARTITIONS])
    while printed.count(" last\n") < len(PARTITIONS):
        record = consumer.poll(TIMEOUT_S)
        printed += f"read {record.partition()} {record.value().decode()}\n"
    consumer.close()
    return printed


def with_kafka_python(bootstrap, name):
    def start():
        producer = kafka.KafkaProducer(bootstrap_servers=bootstrap.split(","), transactional_id=name)
        producer.init_transactions()
        return producer

    def write(producer, value):
        producer.begin_transaction()
        for partition in PARTITIONS:
            producer.send(name, value, partition=partition).get(TIMEOUT_S)

    zombie = start()
    write(zombie, b"first")
    zombie.commit_transaction()
    write(zombie, b"aborted")
    zombie.abort_transaction()
    write(zombie, b"zombie")
    successor = start()
    with pytest.raises(kafka.errors.KafkaError) as refused:
        zombie.commit_transaction()
    printed = f"fenced {refused.value!r}\n"
    write(successor, b"last")
    successor.send_offsets_to_transaction({kafka.TopicPartition(name, 0): kafka.OffsetAndMetadata(1, "", -1)}, name)
    successor.commit_transaction()
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap.split(","), isolation_level="read_committed", auto_offset_reset="earliest",
        consumer_timeout_ms=TIMEOUT_S * 1_000,
    )
    consumer.assign([kafka.TopicPartition(name, partition) for partition in PARTITIONS])
    while printed.count(" last\n") < len(PARTITIONS):
        record = next(consumer)
        printed += f"read {record.partition} {record.value.decode()}\n"
    for client in (consumer, zombie, successor):
        client.close()
    return printed


def with_aiokafka(bootstrap, name):
    async def start():
        producer = aiokafka.AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=name)
        await producer.start()
        return producer

    async def write(producer, value):
        await producer.begin_transaction()
        for partition in PARTITIONS:
            await producer.send_and_wait(name, value, partition=partition)

    async def steps():
        zombie = await start()
        await write(zombie, b"first")
        await zombie.commit_transaction()
        await write(zombie, b"aborted")
        await zombie.abort_transaction()
        await write(zombie, b"zombie")
        successor = await start()
        with pytest.raises(aiokafka.errors.KafkaError) as refused:
            await zombie.commit_transaction()
        printed = f"fenced {refused.value!r}\n"
        await write(successor, b"last")
        await successor.send_offsets_to_transaction({aiokafka.TopicPartition(name, 0): 1}, name)
        await successor.commit_transaction()
        options = {"bootstrap_servers": bootstrap, "isolation_level": "read_committed", "auto_offset_reset": "earliest"}
        async with aiokafka.AIOKafkaConsumer(name, **options) as consumer:
            while printed.count(" last\n") < len(PARTITIONS):
                record = await consumer.getone()
                printed += f"read {record.partition} {record.value.decode()}\n"
        for producer in (zombie, successor):
            await producer.stop()
        return printed

    return asyncio.run(asyncio.wait_for(steps(), 2 * TIMEOUT_S))


def program(*command):
    def run(bootstrap, name):
        done = subprocess.run([*command, bootstrap, name], capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def installed(folder):
    return pytest.mark.skipif(not folder, reason="needs the tools of this client's language")


@pytest.mark.parametrize(("steps", "error"), [
    pytest.param(with_confluent_kafka, "_FENCED", id="confluent-kafka"),
    pytest.param(with_kafka_python, "ProducerFenced", id="kafka-python"),
    pytest.param(with_aiokafka, "ProducerFenced", id="aiokafka"),
    pytest.param(functools.partial(kafka_tools.run, "Zombie"), "ProducerFenced", id="java", marks=kafka_tools.needs_java),
    pytest.param(program(pathlib.Path(GO, "franz-transactions")), "PRODUCER_FENCED", id="franz-go", marks=installed(GO)),
    pytest.param(program(pathlib.Path(GO, "sarama-transactions")), "a newer producer", id="sarama", marks=installed(GO)),
    pytest.param(program("env", f"NODE_PATH={MODULES}", "node", SOURCES / "js" / "kafkajs-transactions.js"),
                 "INVALID_PRODUCER_EPOCH", id="kafkajs", marks=installed(JS)),
    pytest.param(program(RUST), "fenced", id="rdkafka", marks=[installed(RUST), pytest.mark.runs("millrace-compat")]),
])
def test_a_zombie_is_fenced_and_only_committed_records_are_read(bootstrap, steps, error):
    client = Client(bootstrap)
    name = client.create(len(PARTITIONS), name=unique("zombie"))
    printed = steps(bootstrap, name)
    assert re.search(f"(?m)^fenced .*{error}", printed), printed
    for partition in PARTITIONS:
        assert re.findall(f"(?m)^read {partition} (.*)", printed) == ["first", "last"], printed
        assert client.read(name, partition, committed=False).values == ["first", "aborted", "zombie", "last"]
    assert client.settled_offset(name, name) == 1
    client.close()


@kafka_tools.needs_java
def test_javas_commit_after_the_timeout_gets_the_error_that_streams_survives(broker):
    client = Client(broker.bootstrap)
    name = client.create(1, name=unique("overdue"))
    assert "refused ProducerFencedException" in kafka_tools.run("Overdue", broker.bootstrap, name)
    assert [client.read(name).values, client.read(name, committed=False).values] == [[], ["late"]]
    client.close()
