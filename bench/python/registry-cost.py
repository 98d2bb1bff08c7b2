#!/usr/bin/env python3
"""Measures the schema registry on one node: lookups, memory, the start, and what validation costs a producer.

It needs the Python packages of the tests. With --peer it measures the lookups of another registry too, and leaves
1,000 subjects in it.
"""

import argparse
import contextlib
import http.client
import json
import multiprocessing
import os
import random
import re
import selectors
import socket
import time
from collections.abc import Iterator
from typing import Any

import measuring

SCHEMAS = 1_000
CONNECTIONS = 8
LOOKUPS_PER_S = 1_000
# As Java's and librdkafka's idempotent producers.
REQUESTS_IN_FLIGHT = 5
BATCH_BYTES = 128_000
# A disk's speed changes within seconds, so the topics take short turns.
TURN_SECONDS = 0.1
# Until a broker has returned the buffers of its start.
SETTLING_SECONDS = 5
MEMORY_MIB = 1_024
CODECS = {"none": 0, "lz4": 3}


def schema(number: int) -> str:
    fields = [{"name": f"field{index}", "type": "long"} for index in range(20)]
    return json.dumps({"type": "record", "name": f"Event{number}", "fields": fields}, separators=(",", ":"))


def register(port: int, subject: str, number: int) -> int:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
        connection.request("POST", f"/subjects/{subject}/versions", json.dumps({"schema": schema(number)}), headers)
        response = json.load(connection.getresponse())
    if "id" not in response:
        raise SystemExit(f"a registration has failed: {response}")
    return int(response["id"])


def ask(connection: socket.socket, schema_id: int) -> None:
    connection.sendall(b"GET /schemas/ids/%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % schema_id)


def is_found(connection: socket.socket) -> bool:
    """Reads one response."""
    response = b""
    while piece := connection.recv(65_536):
        response += piece
        head, end, body = response.partition(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: *(\d+)", head)
        if end and length and len(body) >= int(length[1]):
            return head.startswith(b"HTTP/1.1 200")
    raise SystemExit("the registry has closed a connection")


def lookups_per_second(port: int, ids: list[int], seconds: float) -> float:
    done, began = 0, time.monotonic()
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for _ in range(CONNECTIONS):
            connection = stack.enter_context(measuring.connect(port))
            selector.register(connection, selectors.EVENT_READ, connection)
            ask(connection, ids[0])
        while time.monotonic() < began + seconds:
            for key, _ in selector.select(1):
                if not is_found(key.data):
                    raise SystemExit("a lookup has failed")
                done += 1
                ask(key.data, ids[done % len(ids)])
    return done / (time.monotonic() - began)


def look_up_steadily(port: int, ids: list[int]) -> None:
    due = time.monotonic()
    with measuring.connect(port) as connection:
        while True:
            due += 1 / LOOKUPS_PER_S
            time.sleep(max(0, due - time.monotonic()))
            ask(connection, random.choice(ids))
            if not is_found(connection):
                return


@contextlib.contextmanager
def beside_lookups(port: int, ids: list[int]) -> Iterator[None]:
    process = multiprocessing.get_context("fork").Process(target=look_up_steadily, args=(port, ids), daemon=True)
    process.start()
    yield
    if not process.is_alive():
        raise SystemExit("a lookup has failed")
    process.kill()
    process.join()


@contextlib.contextmanager
def node_with_registry() -> Iterator[Any]:
    port = measuring.free_ports()
    with measuring.one_node(MEMORY_MIB, {"registry.listen": f"127.0.0.1:{port}"}) as broker:
        broker.registry_port = port
        yield broker


def create(broker: Any, topic: str, *options: str) -> None:
    import commands

    commands.run(broker, "topic", "create", topic, "--partitions", 1, *options)


def produce_frame(topic: str, schema_id: int, record_bytes: int, batch_bytes: int, codec: int = 0) -> bytes:
    from record_batches import batch, record

    prefix = b"\0" + schema_id.to_bytes(4, "big")
    values = (prefix + random.randbytes(record_bytes // 2).hex().encode() for _ in range(batch_bytes // record_bytes))
    now = time.time_ns() // 1_000_000
    records = batch([record(offset, 0, value) for offset, value in enumerate(values)], codec, times=(now, now))
    return measuring.produce_request(topic, 1, records, "registry-cost", 30_000)


def batches_per_second(port: int, topic: str, frame: bytes, seconds: float) -> float:
    from frames import answer

    done, began = 0, time.monotonic()
    with measuring.connect(port) as connection:
        connection.sendall(frame * REQUESTS_IN_FLIGHT)
        while time.monotonic() < began + seconds:
            measuring.check_written(answer(connection), topic)
            done += 1
            connection.sendall(frame)
        for _ in range(REQUESTS_IN_FLIGHT):
            answer(connection)
    return (done + REQUESTS_IN_FLIGHT) / (time.monotonic() - began)


def report_lookups(port: int, ids: list[int], options: argparse.Namespace) -> None:
    registries = {"Millrace": (port, ids)}
    if options.peer:
        registries["the peer"] = (options.peer, [register(options.peer, f"cost-{n}", n) for n in range(SCHEMAS)])
    rounds = measuring.take_turns(registries, 1 + options.rounds, lambda registry: lookups_per_second(*registry, options.seconds))
    # The first round warms the registries up.
    for name, (_, *rates) in rounds.items():
        print(f"lookups a second of {name}: {measuring.spread(rates)}")


def report_producers(broker: Any, ids: list[int], options: argparse.Namespace) -> None:
    kept = ["--config", "retention.bytes=500000000", "--config", "segment.bytes=100000000"]
    create(broker, "plain", *kept)
    create(broker, "valid", *kept, "--config", "confluent.value.schema.validation=true")
    schema_id = register(broker.registry_port, "valid-value", 0)
    for name, codec in CODECS.items():
        for record_bytes in [100, 1_000]:
            frames = {topic: produce_frame(topic, schema_id, record_bytes, BATCH_BYTES, codec) for topic in ["plain", "valid"]}
            ratios = []
            for _ in range(options.rounds):
                rates = dict.fromkeys(frames, 0.0)
                for _ in range(round(options.seconds / TURN_SECONDS)):
                    for topic in random.sample(list(frames), len(frames)):
                        rates[topic] += batches_per_second(broker.port, topic, frames[topic], TURN_SECONDS)
                ratios.append(rates["valid"] / rates["plain"])
            print(f"rate with validation to that without, {record_bytes} bytes, {name}: {measuring.spread(ratios)}")
    frame = produce_frame("valid", schema_id, 1_000, 1_000)
    alone, beside = [], []
    for _ in range(options.rounds):
        alone.append(measuring.probed_p99_ms(broker.port, frame, options.seconds))
        with beside_lookups(broker.registry_port, ids):
            beside.append(measuring.probed_p99_ms(broker.port, frame, options.seconds))
    print(f"p99 in ms: {measuring.spread(alone)} alone, and {measuring.spread(beside)} beside lookups")


def store_versions(broker: Any, count: int) -> None:
    """As another registry would have, with ten versions in a subject."""
    from confluent_kafka import Producer

    create(broker, "_schemas", "--config", "cleanup.policy=compact")
    producer = Producer({"bootstrap.servers": broker.bootstrap, "queue.buffering.max.messages": count})
    for number in range(count):
        name = {"subject": f"subject-{number // 10}", "version": number % 10 + 1}
        value = {**name, "id": number + 1, "schema": schema(number), "deleted": False}
        producer.produce("_schemas", json.dumps(value), json.dumps({"keytype": "SCHEMA", **name, "magic": 1}))
    if producer.flush(120) != 0:
        raise SystemExit("the versions were not stored")


def report_start(count: int, rounds: int, idle_mib: float) -> None:
    with node_with_registry() as broker:
        store_versions(broker, count)
        seconds = []
        for _ in range(rounds):
            broker.stop()
            began = time.monotonic()
            broker.start()
            with measuring.connect(broker.registry_port) as connection:
                ask(connection, count)
                while not is_found(connection):
                    ask(connection, count)
            seconds.append(time.monotonic() - began)
        time.sleep(SETTLING_SECONDS)
        added = measuring.memory_mib(broker.pid, "VmRSS") - idle_mib
        print(f"a start with {count} versions: {measuring.spread(seconds)} s, and then {added:.0f} MiB of added memory")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of millrace")
    parser.add_argument("--peer", type=int, metavar="PORT", help="of another registry on 127.0.0.1")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2)
    options = parser.parse_args()
    os.environ["MILLRACE_TEST_BINARY"] = os.path.abspath(options.program)
    with measuring.one_node(MEMORY_MIB, {}) as broker:
        create(broker, "empty")
        idle_mib = measuring.memory_mib(broker.pid, "VmRSS")
    with node_with_registry() as broker:
        ids = [register(broker.registry_port, f"cost-{number}", number) for number in range(SCHEMAS)]
        print(f"added memory with {SCHEMAS} schemas: {measuring.memory_mib(broker.pid, 'VmRSS') - idle_mib:.0f} MiB")
        report_lookups(broker.registry_port, ids, options)
        report_producers(broker, ids, options)
    for count in [10_000, 100_000]:
        report_start(count, options.rounds, idle_mib)


if __name__ == "__main__":
    main()
