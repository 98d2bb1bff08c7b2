#!/usr/bin/env python3
"""Measures what a mirror costs, with Apache Kafka as its source:

- the rate and CPU time of catching up, beside a warm MirrorSourceConnector. The CPU time is that
  of the destination broker and the connector, without the source. Bytes count compressed;
- the p99 of Produce to another topic during a catch-up, beside a producer of the same rate, and alone;
- the broker's largest resident memory during a catch-up, also with ten times the partitions;
- the time of `mirror promote --quiet-for 0s` for those partitions.

With `--short` the source is a Millrace broker, and `--baseline` names a build to compare with. In about two
minutes that measures:

- the bytes on the wire for 100 small records a second, beside 500 idle partitions and without them;
- the rate of a catch-up through a proxy, with round trips of 70 ms and without a delay;
- the p99 of Produce to another topic, during a catch-up and alone.

Everything runs on this machine, so it should be quiet. Use the Python and the jars that
`scripts/test.sh clients` installs:

    target/test-tools/venv/bin/python bench/python/mirror-cost.py target/release/millrace
    target/test-tools/venv/bin/python bench/python/mirror-cost.py target/release/millrace --short --baseline OLD
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import random
import socket
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import measuring  # First: it finds the modules of tests/clients/helpers.
from measuring import ROOT, Sample, cpu_seconds, memory_mib, spread
import conftest
import delay_proxy
import kafka_cluster
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec
from frames import answer
from transaction_requests import Client, batch

# As Kafka's start scripts have it. The JVMs of the tests are made to start soon, and run slowly.
JVM = ["java", "-Xms1g", "-Xmx1g", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
       "-XX:InitiatingHeapOccupancyPercent=35"]  # fmt: skip
RECORD_BYTES = 1_000
RECORDS_PER_BATCH = 100
# Of one request of the producer that a catch-up is compared with.
BULK_RECORDS = 500
PATIENCE_S = 120
POLL_S = 0.1
IDLE_PARTITIONS = 500
ROUND_TRIP_S = 0.07
# A whole round of the copying of topics, settings and groups.
TRICKLE_S, TRICKLE_PER_S = 5, 100
# Of each catch-up with `--short`, and the partitions and records of its backlog.
SHORT_S, SHORT_PARTITIONS, SHORT_RECORDS = 2.5, 10, 1_000_000


@dataclasses.dataclass(frozen=True)
class Backlog:
    """A topic of the source."""

    name: str
    partitions: int
    records: int
    stored_bytes: int


@dataclasses.dataclass(frozen=True)
class Cost:
    began: float
    seconds: float
    cpu_seconds: float
    gigabytes: float

    @property
    def megabytes_per_s(self) -> float:
        return 1_000 * self.gigabytes / self.seconds

    @property
    def cpu_per_gigabyte(self) -> float:
        return self.cpu_seconds / self.gigabytes


def wait(what: str, holds: Callable[[], object]) -> None:
    until = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > until:
            raise SystemExit(f"{what}: not within {PATIENCE_S} s")
        time.sleep(POLL_S)


def fill(source: Any, name: str, partitions: int, options: argparse.Namespace) -> Backlog:
    """Writes JSON records, and commits a group's offset in each partition."""
    admin = source.admin()
    admin.create_topics([NewTopic(name, partitions, 1)])[name].result(PATIENCE_S)
    wait(f"{name} has leaders", lambda: records_in(admin, name, partitions) == 0)
    choose = random.Random(0)
    words = [choose.randbytes(5).hex() for _ in range(200)]
    values = [json.dumps({"id": n, "text": " ".join(choose.choices(words, k=100))})[: RECORD_BYTES - 2].encode() + b'"}'
              for n in range(100 * RECORDS_PER_BATCH)]  # fmt: skip
    producer = Producer({"bootstrap.servers": source.bootstrap, "compression.type": options.codec, "linger.ms": 50,
                         "batch.num.messages": RECORDS_PER_BATCH, "enable.idempotence": True, "log_level": 0})  # fmt: skip
    for number in range(options.records):
        if number % 50_000 == 0:
            producer.flush(PATIENCE_S)
        producer.produce(name, values[number % len(values)], partition=number // RECORDS_PER_BATCH % partitions)
    producer.flush(PATIENCE_S)
    wait(f"{name} is filled", lambda: records_in(admin, name, partitions) == options.records)
    group = Consumer({"bootstrap.servers": source.bootstrap, "group.id": name})
    group.committed([TopicPartition(name, 0)], PATIENCE_S)
    group.commit(offsets=[TopicPartition(name, p, 0) for p in range(partitions)], asynchronous=False)
    group.close()
    stored_bytes = sum(file.stat().st_size for file in source.node(1).folder.glob(f"{name}-*/*.log"))
    print(f"{name}: {partitions} partitions, {options.records} records, {stored_bytes / 1e6:.0f} MB", flush=True)
    return Backlog(name, partitions, options.records, stored_bytes)


def records_in(admin: Any, topic: str, partitions: int) -> int:
    """-1 until all partitions are served."""
    asked = admin.list_offsets({TopicPartition(topic, p): OffsetSpec.latest() for p in range(partitions)})
    try:
        return sum(int(end.result().offset) for end in asked.values())
    except KafkaException:
        return -1


def wait_for_records(broker: Any, topic: str, partitions: int, count: int) -> Any:
    """Returns the client that has seen them."""
    admin = AdminClient({"bootstrap.servers": broker.bootstrap, "log_level": 0, "retry.backoff.max.ms": 100})
    wait(f"{topic} is created", lambda: topic in admin.list_topics(timeout=PATIENCE_S).topics)
    wait(f"{topic} has {count} records", lambda: records_in(admin, topic, partitions) >= count)
    return admin


def catch_up(broker: Any, topic: str, backlog: Backlog, pids: list[int], seconds_max: float) -> Cost:
    """The cost from the first copied records to the last, or for `seconds_max`."""
    admin = wait_for_records(broker, topic, backlog.partitions, 1)
    first = copied = records_in(admin, topic, backlog.partitions)
    began, cpu_before = time.monotonic(), cpu_seconds(pids)
    while copied < backlog.records and time.monotonic() - began < seconds_max:
        time.sleep(POLL_S)
        copied = records_in(admin, topic, backlog.partitions)
    if copied <= first:
        raise SystemExit(f"{topic} was copied too soon to be measured, or not at all: try more --records")
    gigabytes = backlog.stored_bytes * (copied - first) / backlog.records / 1e9
    return Cost(began, time.monotonic() - began, cpu_seconds(pids) - cpu_before, gigabytes)


def destination(options: argparse.Namespace) -> contextlib.AbstractContextManager[Any]:
    return measuring.one_node(options.memory_mib, {"cores": options.cores, "auto.create.topics.enable": "false"})


def run(broker: Any, *arguments: str) -> None:
    measuring.millrace(*arguments, "--bootstrap", broker.bootstrap)


def mirror(broker: Any, source: Any, backlog: Backlog, seconds_max: float, *more: str) -> Cost:
    run(broker, "mirror", "create", "move", "--from", source.bootstrap, "--topic", backlog.name, *more)
    return catch_up(broker, backlog.name, backlog, [broker.pid], seconds_max)


class Connect:
    """A worker of Kafka Connect that writes to `broker`, and that `stack` stops."""

    def __init__(self, broker: Any, options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
        self.broker, self.url = broker, f"http://127.0.0.1:{conftest.free_port()}"
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        converter = "org.apache.kafka.connect.converters.ByteArrayConverter"
        settings = {
            "bootstrap.servers": broker.bootstrap, "listeners": self.url,
            "offset.storage.file.filename": folder / "offsets", "plugin.discovery": "service_load",
            "key.converter": converter, "value.converter": converter, "header.converter": converter,
            # Batches like the source's. The default of 16 KB would slow the connector down.
            "producer.compression.type": options.codec, "producer.batch.size": 256 << 10, "producer.linger.ms": 20,
            "producer.buffer.memory": 128 << 20,
        }  # fmt: skip
        (folder / "worker").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        main = "org.apache.kafka.connect.cli.ConnectStandalone"
        self.process = stack.enter_context(measuring.running([*JVM, "-cp", f"{options.jars}/*", main, folder / "worker"]))
        wait("Kafka Connect starts", self.is_ready)

    def ask(self, method: str, path: str, body: object = None) -> None:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_S).close()

    def is_ready(self) -> bool:
        try:
            self.ask("GET", "/connectors")
        except OSError:
            return False
        return True

    def copy(self, source: Any, backlog: Backlog, name: str, seconds_max: float) -> Cost:
        config = {
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector", "tasks.max": os.cpu_count(),
            "topics": backlog.name, "replication.factor": 1, "sync.topic.acls.enabled": False,
            "emit.offset-syncs.enabled": False,
            "source.cluster.alias": name, "source.cluster.bootstrap.servers": source.bootstrap,
            "target.cluster.alias": "millrace", "target.cluster.bootstrap.servers": self.broker.bootstrap,
        }  # fmt: skip
        self.ask("PUT", f"/connectors/{name}/config", config)
        topic = f"{name}.{backlog.name}"
        cost = catch_up(self.broker, topic, backlog, [self.broker.pid, self.process.pid], seconds_max)
        self.ask("DELETE", f"/connectors/{name}")
        run(self.broker, "topic", "delete", topic)
        return cost


def produce_frame(topic: str, records: int) -> bytes:
    return measuring.produce_request(topic, 1, batch(["x" * RECORD_BYTES] * records), "probe", 30_000)


def produce_like(broker: Any, frame: bytes, cost: Cost) -> Cost:
    """Writes as much as a catch-up did, at its rate or as fast as the broker responds."""
    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        count, began = int(cost.gigabytes * 1e9 / len(frame)), time.monotonic()
        for _ in measuring.paced(count, cost.seconds):
            connection.sendall(frame)
            answer(connection)
    return Cost(began, time.monotonic() - began, 0, cost.gigabytes)


@contextlib.contextmanager
def probe(broker: Any) -> Iterator[list[Sample]]:
    """Produces to a topic of its own, in another process. The list is filled at the end."""
    client = Client(broker.bootstrap)
    topic = client.create(1)
    with measuring.probing(broker.port, produce_frame(topic, 1)) as samples:
        yield samples
    if client.offset_at(topic, -1, False) != len(samples):
        raise SystemExit("the broker has refused records of the probe")


def compare_with_connector(source: Any, backlog: Backlog, options: argparse.Namespace) -> list[str]:
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(destination(options))
        connect = Connect(broker, options, stack)
        connect.copy(source, backlog, "warm-up", 2 * options.seconds)
        rounds = []
        for number in range(options.rounds):
            theirs = connect.copy(source, backlog, f"round-{number}", options.seconds)
            ours = mirror(broker, source, backlog, options.seconds)
            run(broker, "mirror", "delete", "move", "--with-topics", "--yes")
            rounds.append((ours, theirs))
            for who, cost in (("connector", theirs), ("mirror", ours)):
                print(f"{who:9} {cost.megabytes_per_s:6.1f} MB/s for {cost.seconds:4.1f} s, "
                      f"{cost.cpu_per_gigabyte:6.2f} CPU s per GB", flush=True)  # fmt: skip
    return [
        f"rate, mirror / connector: {spread([a.megabytes_per_s / b.megabytes_per_s for a, b in rounds])}",
        f"CPU per GB, mirror / connector: {spread([a.cpu_per_gigabyte / b.cpu_per_gigabyte for a, b in rounds])}",
    ]


def measure_memory_and_promotion(source: Any, backlog: Backlog, options: argparse.Namespace) -> list[str]:
    peaks, promotions = [], []
    for _ in range(options.rounds):
        with destination(options) as broker:
            idle = memory_mib(broker.pid)
            run(broker, "mirror", "create", "move", "--from", source.bootstrap, "--topic", backlog.name)
            wait_for_records(broker, backlog.name, backlog.partitions, backlog.records)
            peaks.append(memory_mib(broker.pid) / options.memory_mib)
            began = time.monotonic()
            run(broker, "mirror", "promote", "move", "--quiet-for", "0s")
            promotions.append(time.monotonic() - began)
        print(f"{backlog.partitions} partitions: {idle:.0f} MiB before, at most {peaks[-1] * options.memory_mib:.0f} MiB; "
              f"promoted in {promotions[-1]:.2f} s", flush=True)  # fmt: skip
    return [
        f"{backlog.partitions} partitions, resident memory / `memory`: {spread(peaks)}",
        f"{backlog.partitions} partitions, seconds to promote: {spread(promotions)}",
    ]


def p99_during(samples: list[Sample], part: Cost) -> float:
    return measuring.p99(took for due, took in samples if 0 <= due - part.began < part.seconds)


def measure_other_topic(source: Any, backlog: Backlog, options: argparse.Namespace) -> list[str]:
    measuring.lower_priority(source.node(1).process.pid)
    rounds: dict[tuple[str, ...], list[list[float]]] = {(): [], ("--rate", options.rate): []}
    seconds = options.seconds / 3
    for _ in range(options.rounds):
        for limit, of_limit in rounds.items():
            with destination(options) as broker:
                frame = produce_frame(Client(broker.bootstrap).create(1), BULK_RECORDS)
                with probe(broker) as samples:
                    time.sleep(0.5)
                    idle = Cost(time.monotonic(), seconds, 0, 0)
                    time.sleep(seconds)
                    cost = mirror(broker, source, backlog, seconds, *limit)
                    run(broker, "mirror", "pause", "move")
                    time.sleep(1)
                    plain = produce_like(broker, frame, cost)
            p99s = [p99_during(samples, part) for part in (idle, cost, plain)]
            of_limit.append(p99s)
            print(f"p99 {1e3 * p99s[0]:.2f} ms alone, {1e3 * p99s[1]:.2f} ms beside a mirror at {cost.megabytes_per_s:.0f} MB/s, "
                  f"{1e3 * p99s[2]:.2f} ms beside a producer at {plain.megabytes_per_s:.0f} MB/s", flush=True)  # fmt: skip
    return [f"p99 of another topic, catch-up {' '.join(limit) or 'without a limit'} / {other}: "
            f"{spread([p99s[1] / p99s[place] for p99s in each])}"
            for limit, each in rounds.items() for place, other in [(0, "none"), (2, "a producer")]]  # fmt: skip


@contextlib.contextmanager
def millrace_source(options: argparse.Namespace, settings: dict[str, Any]) -> Iterator[tuple[Any, Backlog]]:
    """A broker of the build under test, with a backlog."""
    conftest.BINARY = options.binary
    with measuring.one_node(1_024, settings) as source:
        # The broker's first line has the port that it advertises.
        source.port = int(source.process.args[source.process.args.index("--kafka-listen") + 1].rpartition(":")[2])
        yield source, Backlog("backlog", SHORT_PARTITIONS, SHORT_RECORDS, SHORT_RECORDS * RECORD_BYTES)


def fill_with_frames(source: Any, backlog: Backlog) -> None:
    with contextlib.closing(Client(source.bootstrap)) as client:
        client.create(backlog.partitions, name=backlog.name)
    records = batch(["x" * RECORD_BYTES] * RECORDS_PER_BATCH)
    frame = measuring.produce_request(backlog.name, backlog.partitions, records, "backlog", 30_000)
    with measuring.connect(source.port) as connection:
        for _ in range(backlog.records // backlog.partitions // RECORDS_PER_BATCH):
            connection.sendall(frame)
            answer(connection)
    wait_for_records(source, backlog.name, backlog.partitions, backlog.records)


def trickle_bytes(source: Any, proxy: delay_proxy.Proxy, partitions: int, options: argparse.Namespace) -> int:
    with contextlib.closing(Client(source.bootstrap)) as client:
        topic = client.create(partitions)
    frame = measuring.produce_request(topic, 1, batch(["x" * 100]), "trickle", 30_000)
    with destination(options) as broker, measuring.connect(source.port) as connection:

        def produce(count: int) -> None:
            for _ in measuring.paced(count, count / TRICKLE_PER_S):
                connection.sendall(frame)
                answer(connection)

        run(broker, "mirror", "create", "move", "--from", f"127.0.0.1:{proxy.port}", "--topic", topic)
        produce(TRICKLE_PER_S)
        wait_for_records(broker, topic, 1, TRICKLE_PER_S)
        before = proxy.bytes
        produce(TRICKLE_S * TRICKLE_PER_S)
        wait_for_records(broker, topic, 1, (1 + TRICKLE_S) * TRICKLE_PER_S)
        return proxy.bytes - before


def measure_wire_and_distance(builds: dict[str, pathlib.Path], options: argparse.Namespace) -> list[str]:
    port, results = conftest.free_port(), []
    ratios: dict[str, list[float]] = {name: [] for name in builds}
    settings = {"advertised.listeners": f"PLAINTEXT://127.0.0.1:{port}", "fetch.max.bytes": 32 << 20}
    with millrace_source(options, settings) as (source, backlog), delay_proxy.running(port, source.port) as proxy:
        for name, conftest.BINARY in builds.items():
            alone, wide = (trickle_bytes(source, proxy, count, options) for count in (1, 1 + IDLE_PARTITIONS))
            print(f"{name}: {alone} bytes with one partition, {wide} beside idle ones", flush=True)
            results.append(f"{name}: bytes on the wire, beside {IDLE_PARTITIONS} idle partitions / none: {wide / alone:.2f}")
        fill_with_frames(source, backlog)
        for _ in range(options.rounds):
            for name, conftest.BINARY in builds.items():
                rates = []
                for proxy.delay_s in (0, ROUND_TRIP_S):
                    with destination(options) as broker:
                        rates.append(mirror(broker, source, backlog, SHORT_S).megabytes_per_s)
                        print(f"{name}: {rates[-1]:.0f} MB/s with {1e3 * proxy.delay_s:.0f} ms, "
                              f"at most {memory_mib(broker.pid):.0f} MiB resident", flush=True)  # fmt: skip
                ratios[name].append(rates[1] / rates[0])
    return results + [f"{name}: rate, {1e3 * ROUND_TRIP_S:.0f} ms / no delay: {spread(each)}" for name, each in ratios.items()]


def measure_p99(builds: dict[str, pathlib.Path], options: argparse.Namespace) -> list[str]:
    ratios: dict[str, list[float]] = {name: [] for name in builds}
    with millrace_source(options, {}) as (source, backlog):
        fill_with_frames(source, backlog)
        measuring.lower_priority(source.pid)
        for _ in range(options.rounds):
            for name, conftest.BINARY in builds.items():
                with destination(options) as broker, probe(broker) as samples:
                    time.sleep(0.3)
                    idle = Cost(time.monotonic(), SHORT_S, 0, 0)
                    time.sleep(SHORT_S)
                    cost = mirror(broker, source, backlog, SHORT_S)
                alone, beside = p99_during(samples, idle), p99_during(samples, cost)
                ratios[name].append(beside / alone)
                print(f"{name}: p99 {1e3 * alone:.2f} ms alone, {1e3 * beside:.2f} ms beside a mirror at "
                      f"{cost.megabytes_per_s:.0f} MB/s", flush=True)  # fmt: skip
    return [f"{name}: p99 of another topic, catch-up / none: {spread(each)}" for name, each in ratios.items()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=pathlib.Path, help="the broker, such as target/release/millrace")
    parser.add_argument("--short", action="store_true", help="traffic, distance and p99, from a Millrace source")
    parser.add_argument("--baseline", type=pathlib.Path, help="another build, which takes turns; implies --short")
    parser.add_argument("--jars", default=ROOT / "target/test-tools/java", help="default: those of scripts/test.sh")
    parser.add_argument("--records", type=int, default=2_000_000, help="of 1 KB, in each topic; default: %(default)s")
    parser.add_argument("--partitions", type=int, default=100, help="and ten times as many; default: %(default)s")
    parser.add_argument("--codec", default="lz4", choices=["gzip", "snappy", "lz4", "zstd"], help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--seconds", type=float, default=12, help="longest comparison in a round; default: %(default)s")
    parser.add_argument("--rate", default="20MiB", help="for a second measurement of the p99; default: %(default)s")
    parser.add_argument("--memory-mib", type=int, default=512, help="of the broker; default: %(default)s")
    parser.add_argument("--cores", type=int, default=1, help="of the broker; default: %(default)s")
    parser.add_argument("--dir", help="for the data, on a disk; default: that for temporary files")
    options = parser.parse_args()
    tempfile.tempdir = options.dir
    if options.short or options.baseline:
        builds = {"baseline": options.baseline, "this build": options.binary}
        builds = {name: path for name, path in builds.items() if path}
        results = measure_wire_and_distance(builds, options) + measure_p99(builds, options)
        measuring.print_summary(results)
        return
    if not pathlib.Path(options.jars, "broker").is_dir():
        parser.error(f"{options.jars} has no Kafka: run `scripts/test.sh clients` once, or pass --jars")
    conftest.BINARY = options.binary
    kafka_cluster.JAVA = [*JVM, "-cp", f"{options.jars}/broker/*"]
    with kafka_cluster.KafkaCluster() as source:
        narrow, wide = (fill(source, name, factor * options.partitions, options) for name, factor in [("narrow", 1), ("wide", 10)])
        # Otherwise the kernel writes the source's files during the first rounds.
        os.sync()
        results = compare_with_connector(source, narrow, options)
        for backlog in (narrow, wide):
            results += measure_memory_and_promotion(source, backlog, options)
        results += measure_other_topic(source, narrow, options)
    measuring.print_summary(results)


if __name__ == "__main__":
    main()
