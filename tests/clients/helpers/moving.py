"""What the tests of a move from Apache Kafka share: the mirror `move`, a comparison of logs that uses no
code of Millrace, and applications that move in the middle of their work."""

import contextlib
import json
import signal
import struct
import threading

import streams_smoke
from commands import millrace
from confluent_kafka import Producer
from conftest import suspend
from kafka_tools import TOOLS, run
from transaction_requests import OK, Client, wait

# Streams' smoke test ends its input with records of the day after tomorrow.
KAFKA_SETTINGS = {"log.message.timestamp.after.max.ms": 7 * 86_400_000}
EARLIEST, LATEST = -2, -1


def mirror(target, command, *arguments, code=0):
    """Runs `millrace mirror COMMAND move`. Returns its JSON and its standard error."""
    out, error = millrace("mirror", command, "move", *arguments, "--output", "json", "--bootstrap", target.bootstrap,
                          code=code)
    return json.loads(out or "null"), error


def status(target):
    (found,), _ = mirror(target, "status")
    return found


def connect(served):
    return contextlib.closing(Client(served.bootstrap))


def offsets(served, topic, which=LATEST):
    """The end or the start of each partition; none if the topic does not exist."""
    with connect(served) as client:
        client.leader(topic, 0)
        count = len(client.response.topics[0].partitions)
        return [client.offset_at(topic, which, False, partition) for partition in range(count)]


def wait_for_copy(source, target, *topics):
    for topic in topics:
        ends = offsets(source, topic)
        wait(f"the copy of {topic} ends at {ends}", lambda topic=topic, ends=ends: offsets(target, topic) == ends)


def batches(served, topic, partition=0):
    """The bytes of a partition's batches, with 0 for their leader epochs, which each cluster has of its own."""
    found = []
    with connect(served) as client:
        offset, end = (client.offset_at(topic, which, False, partition) for which in (EARLIEST, LATEST))
        while offset < end:
            assert client.fetch(topic, partition, committed=False, offset=offset) == OK
            rest = memoryview(client.response.responses[0].partitions[0].records or b"")
            while len(rest) >= 12 and len(rest) >= (size := 12 + struct.unpack_from(">i", rest, 8)[0]):
                found.append(bytes(rest[:12]) + bytes(4) + rest[16:size])
                base, last_delta = struct.unpack_from(">q15xi", rest)
                offset, rest = base + last_delta + 1, rest[size:]
    return found


def check_same_batches(source, target, topic):
    ends = offsets(source, topic)
    assert offsets(target, topic) == ends and any(ends)
    for partition in range(len(ends)):
        assert batches(target, topic, partition) == batches(source, topic, partition), f"{topic}-{partition}"


class Numbers:
    """Writes 0, 1, 2 and so on to a topic, and reads them in a group with Kafka's Java consumer."""

    def __init__(self, topic):
        self.topic, self.written, self.read = topic, 0, []

    @contextlib.contextmanager
    def writing(self, served):
        producer = Producer({"bootstrap.servers": served.bootstrap, "enable.idempotence": True, "log_level": 0})
        stop, errors = threading.Event(), []

        def write():
            while not stop.wait(0.02):
                number = str(self.written)
                producer.produce(self.topic, number, number, on_delivery=lambda error, _: error and errors.append(error))
                self.written += 1
                producer.poll(0)

        thread, before = threading.Thread(target=write), self.written
        thread.start()
        try:
            wait("some numbers are written", lambda: self.written > before + 50)
            yield
        finally:
            stop.set()
            thread.join()
        assert (producer.flush(120), errors) == (0, [])

    def consume(self, served, count):
        # After its first run the group fails unless it has offsets.
        reset = "none" if self.read else "earliest"
        printed = run(TOOLS + "consumer.ConsoleConsumer", "--bootstrap-server", served.bootstrap, "--topic", self.topic,
                      "--group", self.topic, "--max-messages", count, "--timeout-ms", 60_000,
                      "--command-property", f"auto.offset.reset={reset}")
        numbers = [int(line) for line in printed.splitlines() if line.isdigit()]
        assert len(numbers) == count, printed[-2000:]
        self.read += numbers

    def consume_half(self, served):
        self.consume(served, (self.written - len(self.read)) // 2)

    def check(self, served):
        self.consume(served, self.written - len(self.read))
        assert sorted(self.read) == list(range(self.written))


class Applications:
    """Streams' smoke test, and a producer with a plain group. A mirror copies their topics."""

    KEYS, RECORDS = 10, 500

    def __init__(self, kafka, cluster):
        self.kafka, self.cluster, self.numbers = kafka, cluster, Numbers("numbers")
        self.total = self.KEYS * self.RECORDS
        topics = [*streams_smoke.TOPICS, self.numbers.topic]
        for topic in topics:
            kafka.create(topic, streams_smoke.PARTITIONS)
        chosen = [word for topic in topics for word in ("--topic", topic)]
        mirror(cluster, "create", "--from", kafka.bootstrap, *chosen, "--pattern", f"{streams_smoke.GROUP}-.*")

    def processed(self, served):
        with connect(served) as client:
            return streams_smoke.processed(client)

    def wait_for_input(self, count):
        self.driver.wait("input", lambda: sum(offsets(self.kafka, "data")) >= count, 300)

    def pause_input(self):
        suspend(self.driver.process)

    def resume_input(self):
        self.driver.process.send_signal(signal.SIGCONT)

    def work_at_kafka(self, seconds, faults=()):
        """Works while the faults come, and stops with input left over. Streams' input takes `seconds`."""
        kafka, cluster = self.kafka, self.cluster
        self.processors = streams_smoke.start_processors(cluster, min(len(cluster.nodes), 2), kafka.bootstrap, "at-kafka")
        self.driver = streams_smoke.start_driver(cluster, kafka.bootstrap, self.KEYS, self.RECORDS, seconds, cluster.bootstrap)
        with self.numbers.writing(kafka):
            self.wait_for_input(1)
            for fault in faults:
                # Input comes as each fault begins. However long they take, a part of it is left.
                pause = threading.Timer(0.7 * seconds / len(faults), self.pause_input)
                pause.start()
                fault()
                pause.join()
                self.numbers.consume_half(kafka)
                self.resume_input()
            self.wait_for_input(self.total // 3)
            self.pause_input()
            self.processors[0].wait("Streams commits", lambda: self.processed(kafka) > self.total // 4)
            self.numbers.consume_half(kafka)
        for processor in self.processors:
            processor.process.terminate()
            processor.process.wait(120)
        self.resume_input()
        self.driver.wait("all input", lambda: "GENERATED" in self.driver.printed(), 120 + 2 * seconds)

    def finish_at_millrace(self):
        kafka, cluster = self.kafka, self.cluster
        assert 0 < self.processed(cluster) == self.processed(kafka) < self.total
        for topic in ("data", "echo", "sum", self.numbers.topic):
            check_same_batches(kafka, cluster, topic)
        mirror(cluster, "verify")
        processors = streams_smoke.start_processors(cluster, len(self.processors), cluster.bootstrap)
        with self.numbers.writing(cluster):
            self.numbers.consume_half(cluster)
        self.numbers.check(cluster)
        processors[0].wait("all is processed", lambda: self.processed(cluster) >= self.total, 300)
        streams_smoke.check(self.driver, self.processors + processors)
        assert (status(cluster)["state"], status(cluster)["problems"]) == ("promoted", [])
