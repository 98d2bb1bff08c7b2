"""Moves from Apache Kafka 2.8 and 3.9, with ZooKeeper. Only scripts/soak.sh fetches their jars."""

import contextlib
import subprocess

import pytest
from compacted import read, versions, write
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import free_port
from kafka_tools import JAVA_OPTIONS, LIB, needs_java
from moving import connect, mirror, offsets, status
from timing import limit, wait

pytestmark = [needs_java, pytest.mark.soak(only=True)]

# Kafka 2.8 has topic ids but fetches by name. With the protocol of 2.7 it has no ids.
KINDS = {"2.8": ("2.8", {}), "2.8 without ids": ("2.8", {"inter.broker.protocol.version": "2.7"}), "3.9": ("3.9", {})}


class OldKafka:
    """ZooKeeper and one broker, which `stack` stops."""

    def __init__(self, version, settings, folder, stack):
        self.port, zookeeper = free_port(), free_port()
        self.bootstrap = f"127.0.0.1:{self.port}"
        programs = {
            "org.apache.zookeeper.server.quorum.QuorumPeerMain": {
                "dataDir": folder / "zookeeper", "clientPort": zookeeper, "clientPortAddress": "127.0.0.1",
                "admin.enableServer": "false", "forceSync": "no",
            },
            "kafka.Kafka": {
                "log.dirs": folder / "logs", "listeners": f"PLAINTEXT://{self.bootstrap}",
                "zookeeper.connect": f"127.0.0.1:{zookeeper}", "zookeeper.connection.timeout.ms": 120_000,
                "offsets.topic.replication.factor": 1, "offsets.topic.num.partitions": 1,
                "auto.create.topics.enable": "false", "log.cleaner.enable": "false", **settings,
            },
        }
        for main, properties in programs.items():
            (folder / main).write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
            log = stack.enter_context((folder / f"{main}.log").open("w"))
            command = [*JAVA_OPTIONS, "-cp", f"{LIB}/broker-{version}/*", main, folder / main]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log)).kill)
        self.admin = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        wait("Kafka starts", lambda: self.admin.list_topics(timeout=limit(180)).brokers)

    def create(self, topic, partitions=1):
        """Also waits for the end of the topic's deletion."""
        wait(f"{topic} is created", lambda: not self.admin.create_topics([NewTopic(topic, partitions, 1)])[topic].exception(60))


@pytest.fixture(scope="module", params=KINDS)
def kafka(request, tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield OldKafka(*KINDS[request.param], tmp_path_factory.mktemp("kafka"), stack)


def wait_for_copy(target, topic, written):
    wait(f"{topic} is copied", lambda: offsets(target, topic)[:1] == [len(written)], limit(60))
    assert read(target, topic) == written


def test_topics_and_a_group_move(kafka, make_broker):
    target = make_broker()
    kafka.create("orders", 3)
    written = write(kafka, "orders", versions(50), **{"compression.type": "lz4"})
    mirror(target, "create", "--from", kafka.bootstrap, "--topic", "orders")
    for first in range(50, 100, 10):
        wait_for_copy(target, "orders", written)
        written += write(kafka, "orders", versions(10, first=first))
    with contextlib.closing(Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "billing"})) as group:
        group.committed([TopicPartition("orders", 0)], limit(60))
        group.commit(offsets=[TopicPartition("orders", 0, 70)], asynchronous=False)
    wait_for_copy(target, "orders", written)
    mirror(target, "verify")
    mirror(target, "promote", "--quiet-for", "1s")
    with connect(target) as client:
        assert client.settled_offset("billing", "orders") == 70
    written += write(target, "orders", versions(1))
    assert read(target, "orders") == written


def test_a_topic_that_is_created_again_between_two_fetches_stays_out_of_the_copy(kafka, make_broker):
    target = make_broker(settings={"cores": 1})
    kafka.create("replaced")
    kafka.create("steady")
    # At this rate the record holds the next fetch back for 15 s.
    old = write(kafka, "replaced", [(b"old", b"o" * 300_000)])
    mirror(target, "create", "--from", kafka.bootstrap, "--topic", "replaced", "--topic", "steady", "--rate", "20000")
    wait_for_copy(target, "replaced", old)
    kafka.admin.delete_topics(["replaced"])["replaced"].result(60)
    kafka.create("replaced")
    new = [record for number in range(3) for record in write(kafka, "replaced", versions(1, first=number))]
    # Both topics are in the same fetches.
    steady = []
    for _ in range(2):
        steady += write(kafka, "steady", versions(1))
        wait_for_copy(target, "steady", steady)
    wait("a problem", lambda: any("--topic replaced" in text or "topic replaced was" in text for text in status(target)["problems"]))
    assert read(target, "replaced") == old
    mirror(target, "resync", "--topic", "replaced", "--yes")
    wait_for_copy(target, "replaced", new)
