#!/usr/bin/env python3
"""Compares `millrace consume` of Avro as JSON with confluent-kafka in Python.

It starts a broker and a registry with one schema on loopback, and writes the records once. Then both
programs take turns at writing the whole topic to a file as lines of JSON, which must be equal. A time
includes the program's start. It needs `pip install 'confluent-kafka[avro]'`.
"""

import argparse
import http.server
import json
import pathlib
import resource
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient, topic_subject_name_strategy
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from measuring import free_ports, is_ready, running, take_turns

TOPIC = "orders"
CONTEXT = SerializationContext(TOPIC, MessageField.VALUE)
# With it the serializers ask the registry for nothing but the schema.
NAMING = {"subject.name.strategy": topic_subject_name_strategy}
ITEM = {"type": "record", "name": "Item", "fields": [
    {"name": "sku", "type": "string"}, {"name": "count", "type": "int"}, {"name": "price", "type": "double"}]}
SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "customer", "type": "string"}, {"name": "created_ms", "type": "long"},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "note", "type": ["null", "string"]}, {"name": "items", "type": {"type": "array", "items": ITEM}}]})


class Registry(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps({"id": 1, "schema": SCHEMA}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


def order(number: int) -> dict[str, object]:
    items = [{"sku": f"sku-{number % 997}-{n}", "count": n + 1, "price": 0.25 * (number % 400)} for n in range(3)]
    return {"id": number, "customer": f"customer-{number % 10_000}", "created_ms": 1_700_000_000_000 + number,
            "state": "PAID" if number % 3 else "NEW", "note": None if number % 2 else "Leave it at the door.", "items": items}


def fill(bootstrap: str, url: str, count: int) -> None:
    serializer = AvroSerializer(SchemaRegistryClient({"url": url}), SCHEMA, conf=NAMING)
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "queue.buffering.max.messages": 0})
    for number in range(count):
        producer.produce(TOPIC, serializer(order(number), CONTEXT), partition=0)
    if producer.flush(120):
        sys.exit("the records could not be written")


def consume_in_python(bootstrap: str, url: str, count: int) -> None:
    deserializer = AvroDeserializer(SchemaRegistryClient({"url": url}), conf=NAMING)
    encode = json.JSONEncoder(separators=(",", ":")).encode
    # By default librdkafka pauses for a second whenever its queue is full.
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "fetch.queue.backoff.ms": 10})
    consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
    while count:
        messages = consumer.consume(min(count, 10_000), 30)
        if not messages:
            sys.exit("records are missing")
        sys.stdout.writelines(encode(deserializer(message.value(), CONTEXT)) + "\n" for message in messages)
        count -= len(messages)
    consumer.close()


def run(command: list[str], output: pathlib.Path) -> tuple[float, float]:
    """The seconds that a program takes, and its seconds of CPU."""
    began, before = time.monotonic(), resource.getrusage(resource.RUSAGE_CHILDREN)
    with output.open("wb") as file:
        subprocess.run(command, stdout=file, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.monotonic() - began, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def compare(binary: str, bootstrap: str, url: str, count: int, rounds: int, folder: pathlib.Path) -> None:
    commands = {
        "millrace": [binary, "consume", TOPIC, "--bootstrap", bootstrap, "--schema-registry", url],
        "python": [sys.executable, __file__, binary, "--records", str(count), "--consume", bootstrap, url],
    }
    times = take_turns({name: name for name in commands}, rounds, lambda name: run(commands[name], folder / name))
    if (folder / "millrace").read_bytes() != (folder / "python").read_bytes():
        sys.exit("the two programs have written different JSON")
    medians = {}
    for name, runs in times.items():
        walls = [wall for wall, _ in runs]
        medians[name] = statistics.median(walls)
        cpu_us = 1e6 * statistics.median(cpu for _, cpu in runs) / count
        print(f"{name:9}{count / medians[name]:12,.0f} records/s{cpu_us:8.2f} µs of CPU each   {min(walls):.2f} to {max(walls):.2f} s")
    print(f"millrace is {medians['python'] / medians['millrace']:.1f} times as fast")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of millrace")
    parser.add_argument("--records", type=int, default=500_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--consume", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.consume:
        consume_in_python(options.consume[0], options.consume[1], options.records)
        return
    registry = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=registry.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{registry.server_port}"
    bootstrap = f"127.0.0.1:{free_ports()}"
    with tempfile.TemporaryDirectory(prefix="millrace-decode-") as folder:
        serve = [options.binary, "serve", "--data-dir", f"{folder}/data", "--kafka-listen", bootstrap, "--set", "cores=1",
                 "--set", "admin.listen=", "--set", "num.partitions=1", "--set", "logging.level=error"]
        with running(serve, stdout=subprocess.PIPE) as broker:
            if not is_ready(broker):
                sys.exit("the broker did not start")
            fill(bootstrap, url, options.records)
            compare(options.binary, bootstrap, url, options.records, options.rounds, pathlib.Path(folder))


if __name__ == "__main__":
    main()
