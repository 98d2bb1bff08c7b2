"""Transactions across kills, core transfers and reassignments: held open request by request, and
under the load of real programs."""

import itertools
import random
import threading
import time
from copy import copy

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from faults import INTERNAL, INTERNAL_PARTITIONS, ROUNDS, Faults, Program, sizes, start_cluster
from kafka_tools import JAVA, TOOLS, needs_java
from transaction_requests import ABORT, COMMIT, OK, Writer, unique

PARTITIONS = 3
TRANSACTIONS_TOPIC = INTERNAL[0]


def stop_and_start(faults):
    for node in faults.cluster.nodes:
        node.process.terminate()
        assert node.process.wait(60) == 0, node.log_text()
        node.launch().wait_ready()
        faults.wait_in_sync()


def kill_all(faults):
    for node in faults.cluster.nodes:
        node.kill()
    faults.cluster.start_all()
    faults.wait_in_sync()


def transfer(faults):
    faults.transfer_cores("t", TRANSACTIONS_TOPIC)


def wait_until_commits_are_stored(cluster, names):
    """Until the log has CompleteCommit for these ids, a new coordinator writes their markers again."""
    state_at, complete_commit = 16, 4
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "states", "enable.auto.commit": False,
                         "fetch.wait.max.ms": 10, "log_level": 0})
    try:
        consumer.assign([TopicPartition(TRANSACTIONS_TOPIC, p, -2) for p in range(INTERNAL_PARTITIONS)])
        missing = {name.encode() for name in names}
        while missing:
            record = consumer.poll(60)
            assert record is not None and not record.error(), missing
            if record.value()[state_at] == complete_commit:
                missing.discard(record.key()[4:])
    finally:
        consumer.close()


@pytest.mark.parametrize("fault", [kill_all, stop_and_start, transfer])
def test_open_aborted_and_fenced_transactions_stay_so(make_cluster, fault):
    """tests/simulation/scenarios/transactions.rs has the same on three nodes."""
    faults = Faults(start_cluster(make_cluster, 1))
    client = faults.client
    client.create(PARTITIONS, name="t")

    def write(writer, value):
        assert [writer.write("t", p, value) for p in range(PARTITIONS)] == [OK] * PARTITIONS

    to_end, zombies, ended = [], [], []
    for protocol in (1, 2):
        zombies.append(Writer(client, protocol).started())
        write(zombies[-1], "zombie")
        successor = Writer(client, protocol, zombies[-1].name).started()
        write(successor, "done")
        ended.append(copy(successor))
        assert successor.end(COMMIT) == OK
    for partition in range(PARTITIONS):
        assert client.settled("t", partition) == ["done"] * 2
    for protocol, outcome in itertools.product((1, 2), (COMMIT, ABORT)):
        writer = Writer(client, protocol).started()
        write(writer, "kept" if outcome else "aborted")
        assert writer.write_offset(writer.name, "t", 7) == OK
        to_end.append((writer, outcome))
    wait_until_commits_are_stored(faults.cluster, [writer.name for writer in ended])

    fault(faults)

    for partition in range(PARTITIONS):
        assert client.read("t", partition)[:3] == (["done"] * 2, 12, 8)
    for zombie in zombies:
        assert [zombie.send("t", 0, "zombie"), zombie.end(COMMIT)] == ["INVALID_PRODUCER_EPOCH", "PRODUCER_FENCED"]
    for writer in ended:
        assert [writer.end(ABORT), writer.end(COMMIT)] == ["INVALID_TXN_STATE", OK]
    for writer, outcome in to_end:
        assert client.group_offset(writer.name, "t") == "UNSTABLE_OFFSET_COMMIT"
        write(writer, "kept" if outcome else "aborted")
        assert writer.end(outcome) == OK

    # Markers may still be on their way.
    fault(faults)

    for partition in range(PARTITIONS):
        assert client.settled("t", partition) == ["done"] * 2 + ["kept"] * 4
    assert [client.settled_offset(writer.name, "t") for writer, _ in to_end] == [7 if o else -1 for _, o in to_end]


class Transactions:
    """librdkafka writes the number of each transaction to every partition, and aborts some. A
    consumer reads meanwhile."""

    def __init__(self, cluster, topic):
        self.bootstrap, self.topic = cluster.bootstrap, topic
        self.committed, self.errors, self.read = [], [], [[] for _ in range(PARTITIONS)]
        self.stop_event = threading.Event()
        cluster.loads.append(self)
        self.writer = threading.Thread(target=self.guard, args=[self.write], daemon=True)
        self.reader = threading.Thread(target=self.guard, args=[self.consume], daemon=True)
        self.is_written = False
        self.writer.start()
        self.reader.start()

    def guard(self, work):
        try:
            work()
        except (KafkaException, AssertionError) as error:
            self.errors.append(error)

    def settings(self, **more):
        return {
            "bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200,
            # Otherwise librdkafka returns to the bootstrap addresses when its only broker is down, and
            # may lose a request that is in flight.
            "metadata.recovery.strategy": "none",
            "topic.metadata.refresh.interval.ms": 1_000, **{name.replace("_", "."): value for name, value in more.items()},
        }

    def write(self):
        def repeat(call, *arguments):
            while True:
                try:
                    return call(*arguments, 60)
                except KafkaException as error:
                    if not error.args[0].retriable() or self.stop_event.is_set():
                        raise

        producer = Producer(self.settings(transactional_id=self.topic, transaction_timeout_ms=300_000, linger_ms=0))
        repeat(producer.init_transactions)
        for number in itertools.count(1):
            if self.is_written or self.stop_event.wait(0.03):
                return
            producer.begin_transaction()
            try:
                for partition in range(PARTITIONS):
                    producer.produce(self.topic, str(number), partition=partition)
                if random.random() < 0.7:
                    repeat(producer.commit_transaction)
                    self.committed.append(number)
                    continue
                producer.flush(60)
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
            repeat(producer.abort_transaction)

    def consume(self):
        consumer = Consumer(self.settings(group_id="reader", enable_auto_commit=False, auto_offset_reset="error"))
        consumer.assign([TopicPartition(self.topic, partition, 0) for partition in range(PARTITIONS)])
        while not self.stop_event.is_set():
            for record in consumer.consume(500, 0.1):
                if not record.error():
                    self.read[record.partition()].append(int(record.value()))
        consumer.close()

    def progress(self):
        assert not self.errors, self.errors
        return len(self.committed)

    def finish(self, cluster, client):
        self.is_written = True
        self.writer.join(120)
        assert not self.writer.is_alive() and not self.errors, self.errors
        for partition in range(PARTITIONS):
            assert list(map(int, client.settled(self.topic, partition))) == self.committed
        cluster.wait("the consumer has all", lambda: all(len(read) >= len(self.committed) for read in self.read), 60)
        self.stop_event.set()
        assert self.read == [self.committed] * PARTITIONS


@needs_java
@pytest.mark.soak
@pytest.mark.parametrize("nodes", sizes(in_ci=1))
def test_kafkas_copier_and_librdkafka_are_exact_under_faults(make_cluster, nodes):
    """TransactionalMessageCopier speaks version 2 of the protocol, and librdkafka version 1."""
    cluster = start_cluster(make_cluster, nodes)
    faults, name = Faults(cluster), unique("copier")
    for topic, partitions in [("input", 1), ("output", 1), ("numbers", PARTITIONS)]:
        faults.client.create(partitions, name=topic)
    # More than the copier gets through, ten at a time, before the faults end.
    count = 150_000 * ROUNDS
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "queue.buffering.max.messages": 0})
    for number in range(count):
        producer.produce("input", str(number))
    assert producer.flush(60) == 0

    load = Transactions(cluster, "numbers")
    copier = Program(
        cluster, "copier", *JAVA, TOOLS + "TransactionalMessageCopier", "--broker-list", cluster.bootstrap,
        "--input-topic", "input", "--input-partition", 0, "--output-topic", "output", "--consumer-group", name,
        "--transactional-id", name, "--transaction-size", 10, "--enable-random-aborts", "--use-group-metadata",
    )

    def copied():
        return faults.client.group_offset(name, "input", stable=False)

    def both_go_on():
        offset, committed = copied(), load.progress()
        copier.wait("the copier goes on", lambda: copied() > offset + 50)
        copier.wait("librdkafka goes on", lambda: load.progress() > committed + 2)

    def kill_copier(*more):
        copier.close()
        # It asks for its offset before it fences its earlier run, and would wait for the timeout.
        Writer(faults.client, 2, name).started()
        copier.start(*more)

    steps = [
        lambda: faults.kill_coordinator(name),
        lambda: faults.kill_coordinator("numbers"),
        lambda: faults.transfer_cores("output", "numbers", TRANSACTIONS_TOPIC),
        kill_copier,
    ]
    if nodes > 1:
        steps.append(lambda: faults.reassign("output", "numbers", *INTERNAL))
    for _ in range(ROUNDS):
        for step in faults.rng.sample(steps, len(steps)):
            both_go_on()
            time.sleep(faults.rng.random() / 20)
            step()
    both_go_on()
    load.finish(cluster, faults.client)
    kill_copier("--transaction-size", 10_000)
    copier.finish(120 * ROUNDS)

    assert faults.client.settled_offset(name, "input") == count
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "check", "enable.partition.eof": True})
    faults.client.wait_until_stable("output")
    consumer.assign([TopicPartition("output", 0, 0)])
    values = []
    while not (record := consumer.poll(60)).error():
        values.append(int(record.value()))
    consumer.close()
    wrong = next((place for place, value in enumerate(values) if value != place), None)
    assert (len(values), wrong) == (count, None), values[wrong or 0:][:20]
