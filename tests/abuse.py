#!/usr/bin/env python3
"""Abuses one broker with malformed, oversized and abandoned requests, while a producer and a
consumer use it normally. Prints latencies and the broker's memory once a minute. Exits with 1 if
the broker ends, if an acknowledged record is lost, duplicated or out of order, or if the broker
takes more memory than --memory-max.

Needs confluent-kafka: scripts/test.sh installs it into target/test-tools/venv.
"""

import argparse
import atexit
import os
import pathlib
import random
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
import zlib

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent / "clients/helpers"))

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import ROOT, clean_environment, free_port
from kafka_messages import random_request, served_apis
from record_batches import crc32c

RECORDS_A_SECOND = 100
PARTITIONS = 3


def text(value):
    return struct.pack(">h", len(value)) + value


def frame(key, version, body):
    head = struct.pack(">hhih", key, version, 7, -1)
    return struct.pack(">i", len(head + body)) + head + body


class Abuse:
    """The kinds of abuse. Each method `do_…` is one, and takes a few seconds at most."""

    def __init__(self, port, rng):
        self.port, self.rng = port, rng
        self.kinds = [getattr(self, name) for name in dir(type(self)) if name.startswith("do_")]

    def connect(self, timeout=3):
        connection = socket.create_connection(("127.0.0.1", self.port), timeout)
        connection.settimeout(timeout)
        return connection

    def send(self, *requests, count=1, linger=0.0, read=False):
        """Sends the same requests on `count` connections, waits `linger` seconds, and disconnects."""
        connections = []
        try:
            for _ in range(count):
                connections.append(self.connect())
                connections[-1].sendall(b"".join(requests))
            time.sleep(linger)
            if read:
                for connection in connections:
                    while connection.recv(1 << 16):
                        pass
        except OSError:
            pass
        finally:
            for connection in connections:
                connection.close()

    def do_random_requests(self):
        # Not DeleteTopics and DeleteGroups.
        apis = [api for key, api in served_apis().items() if key not in (20, 42)]
        for _ in range(200):
            api = self.rng.choice(apis)
            self.send(random_request(self.rng, api, self.rng.choice(api.served)))

    def do_garbage(self):
        for _ in range(100):
            self.send(self.rng.randbytes(self.rng.randrange(1, 400)))

    def do_lengths(self):
        for length in (0x7FFFFFFF, 104_857_600, 100_000_000, -1, 0):
            self.send(struct.pack(">i", length) + b"x" * 100, count=5, linger=0.2)

    def do_drip(self):
        connections = [self.connect() for _ in range(50)]
        for byte in struct.pack(">i", 5_000_000):
            for connection in connections:
                try:
                    connection.sendall(bytes([byte]))
                except OSError:
                    pass
            time.sleep(0.5)
        for connection in connections:
            connection.close()

    def do_hang_up_on_fetches(self):
        fetch = struct.pack(">iiiibi", -1, 60_000, 1, 1 << 20, 0, 1) + text(b"steady") + struct.pack(">iiqi", 1, 0, 1 << 40, 1 << 20)
        self.send(frame(1, 4, fetch), count=300, linger=0.3)

    def do_hang_up_on_joins(self):
        group = b"g%d" % self.rng.randrange(1000)
        join = text(group) + struct.pack(">ii", 600_000, 600_000) + text(b"") + text(b"consumer")
        join += struct.pack(">i", 1) + text(b"range") + struct.pack(">i", 100_000) + b"m" * 100_000
        self.send(frame(11, 3, join), count=60, linger=0.3)

    def do_one_topic_many_times(self):
        self.send(frame(3, 1, struct.pack(">i", 3_000) + text(b"steady") * 3_000), count=3, linger=0.5)

    def do_invalid_names(self):
        names = b"".join(text(b"bad name %d" % n) for n in range(20_000))
        self.send(frame(3, 1, struct.pack(">i", 20_000) + names), linger=0.5)

    def do_unread_answers(self):
        self.send(frame(3, 1, struct.pack(">i", -1)) * 2_000, count=10, linger=1)

    def do_sessions(self):
        parts = b"".join(struct.pack(">iqqi", n, 0, 0, 1) for n in range(5_000))
        body = struct.pack(">iiiibii", -1, 0, 1, 1, 0, 0, 0) + struct.pack(">i", 1) + text(b"n" * 200)
        body += struct.pack(">i", 5_000) + parts + struct.pack(">i", 0)
        self.send(frame(1, 7, body), count=20, linger=0.3)

    def do_commits(self):
        for _ in range(50):
            group = b"c%d" % self.rng.randrange(100_000)
            body = text(group) + struct.pack(">i", -1) + text(b"") + struct.pack(">q", -1) + struct.pack(">i", 1) + text(b"steady")
            body += struct.pack(">iiq", 1, 0, 1) + text(b"m" * 4_000)
            self.send(frame(8, 2, body), linger=0.01)

    def do_bomb(self):
        packed = zlib.compressobj(9, zlib.DEFLATED, 31)
        payload = b"".join(packed.compress(bytes(1 << 20)) for _ in range(256)) + packed.flush()
        body = struct.pack(">hiqqqhii", 1, 0, 0, 0, -1, -1, -1, 1) + payload
        inner = struct.pack(">ibI", -1, 2, crc32c(body)) + body
        batch = struct.pack(">qi", 0, len(inner)) + inner
        produce = struct.pack(">hhii", -1, -1, 5_000, 1) + text(b"bombs") + struct.pack(">iii", 1, 0, len(batch)) + batch
        self.send(frame(0, 7, produce), count=4, linger=1)

    def do_many_topics(self):
        names = [f"topic-{self.rng.randrange(1 << 40)}" for _ in range(50)]
        topics = b"".join(text(n.encode()) + struct.pack(">ihii", 1, 1, 0, 0) for n in names)
        self.send(frame(19, 2, struct.pack(">i", len(names)) + topics + struct.pack(">i?", 10_000, False)), linger=1)
        gone = b"".join(text(n.encode()) for n in names)
        self.send(frame(20, 1, struct.pack(">i", len(names)) + gone + struct.pack(">i", 10_000)), linger=1)

    def do_config_values(self):
        value = b"y" * 32_767
        body = struct.pack(">ib", 1, 2) + text(b"steady") + struct.pack(">i", 1) + text(b"retention.ms") + text(value) + b"\0"
        self.send(frame(33, 0, body), count=20, linger=0.2)

    def do_pipelining(self):
        self.send(frame(18, 0, b"") * 20_000, linger=0.5)

    def do_idle_connections(self):
        self.send(b"", count=500, linger=1)


class Steady:
    """A producer of numbered records, and a consumer group that reads them."""

    def __init__(self, bootstrap):
        self.bootstrap, self.stop = bootstrap, threading.Event()
        self.acked, self.read, self.waits, self.errors = {}, {}, [], []
        self.last, self.again = {}, 0
        self.threads = [threading.Thread(target=t, daemon=True) for t in (self.produce, self.consume)]
        for thread in self.threads:
            thread.start()

    def produce(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "linger.ms": 0, "acks": "all"})
        number, begin = 0, time.monotonic()

        def done(sent, value):
            def report(error, message):
                if error:
                    self.errors.append(f"produce: {error}")
                else:
                    self.waits.append(time.monotonic() - sent)
                    self.acked[(message.partition(), message.offset())] = value

            return report

        while not self.stop.is_set():
            value = str(number).encode()
            producer.produce("steady", value, partition=number % PARTITIONS, on_delivery=done(time.monotonic(), value))
            number += 1
            due = begin + number / RECORDS_A_SECOND
            while (left := due - time.monotonic()) > 0:
                producer.poll(left)
        if producer.flush(60):
            self.errors.append("records were neither acknowledged nor refused")

    def consume(self):
        consumer = Consumer(
            {"bootstrap.servers": self.bootstrap, "group.id": "steady", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 1_000}
        )
        consumer.subscribe(["steady"])
        quiet = time.monotonic()
        while not self.stop.is_set() or (time.monotonic() - quiet < 30 and self.acked.keys() - self.read.keys()):
            message = consumer.poll(0.2)
            if message is None:
                continue
            if message.error():
                self.errors.append(f"consume: {message.error()}")
                continue
            quiet = time.monotonic()
            place = (message.partition(), message.offset())
            # After a rebalance a member begins at the last commit: what it reads again must be the same.
            if self.read.setdefault(place, message.value()) != message.value():
                self.errors.append(f"{place} was {self.read[place]}, and is {message.value()}")
            elif place[1] <= self.last.get(place[0], -1):
                self.again += 1
            self.last[place[0]] = place[1]
        consumer.close()

    def finish(self):
        self.stop.set()
        for thread in self.threads:
            thread.join(120)
        lost = [p for p, v in self.acked.items() if self.read.get(p) != v]
        if lost:
            self.errors.append(f"{len(lost)} of {len(self.acked)} acknowledged records were not read: {lost[:5]}")
        # Numbers rise with the offsets of a partition, so a record that is in the log twice is out of order, too.
        values = {}
        for place in sorted(self.read):
            number = int(self.read[place])
            if values.get(place[0], -1) >= number:
                self.errors.append(f"{place} is out of order")
            values[place[0]] = number


def memory_mib(pid: int, field: str = "VmHWM") -> float:
    """The largest resident memory so far, or another field of the process's status."""
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60, help="how long to run (default: 60)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="repeats the order of an earlier run")
    parser.add_argument("--memory", default="256MiB", help="the broker's setting `memory` (default: 256MiB)")
    parser.add_argument("--memory-max", type=int, default=600, help="most MiB of resident memory (default: 600)")
    parser.add_argument("--binary", default=ROOT / "target/release/millrace", help="default: the release build")
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    port, folder = free_port(), tempfile.mkdtemp(prefix="millrace-abuse-")
    log_path = pathlib.Path(folder) / "log"
    command = [options.binary, "serve", "--data-dir", f"{folder}/data", "--kafka-listen", f"127.0.0.1:{port}", "--memory", options.memory]
    with open(log_path, "w") as log:
        broker = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=clean_environment())
    atexit.register(broker.kill)
    if "ready" not in broker.stdout.readline():
        sys.exit(log_path.read_text())
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"})
    admin.create_topics([NewTopic("steady", PARTITIONS), NewTopic("bombs", 1)])["steady"].result(20)
    steady = Steady(f"127.0.0.1:{port}")
    rng = random.Random(options.seed)
    abuse = Abuse(port, rng)
    failures = []
    print(f"{'min':>4} {'acked':>8} {'p50 ms':>7} {'p99 ms':>7} {'max ms':>8} {'RSS MiB':>8} {'peak':>6} {'files':>6} {'threads':>7} {'disk MiB':>8} {'log lines':>9}", flush=True)
    begin = minute = time.monotonic()
    done = {}
    while time.monotonic() - begin < 60 * options.minutes and not failures:
        kind = rng.choice(abuse.kinds)
        done[kind.__name__] = done.get(kind.__name__, 0) + 1
        try:
            kind()
        except OSError as error:
            print(f"     {kind.__name__}: {error}", flush=True)
        if broker.poll() is not None:
            failures.append(f"the broker ended with {broker.returncode} after {kind.__name__}")
            break
        if time.monotonic() - minute >= 60:
            minute = time.monotonic()
            waits, steady.waits = sorted(steady.waits), []
            share = lambda q: 1e3 * waits[min(len(waits) - 1, int(q * len(waits)))] if waits else float("nan")
            rss, peak = int(memory_mib(broker.pid, "VmRSS")), int(memory_mib(broker.pid))
            files, lines = len(os.listdir(f"/proc/{broker.pid}/fd")), log_path.read_text().count("\n")
            threads = len(os.listdir(f"/proc/{broker.pid}/task"))
            disk = int(subprocess.run(["du", "-sm", folder], capture_output=True, text=True).stdout.split()[0])
            passed = round((minute - begin) / 60)
            print(
                f"{passed:>4} {len(steady.acked):>8} {share(0.5):>7.2f} {share(0.99):>7.1f} {share(1):>8.1f} "
                f"{rss:>8} {peak:>6} {files:>6} {threads:>7} {disk:>8} {lines:>9}",
                flush=True,
            )
            if peak > options.memory_max:
                failures.append(f"the broker took {peak} MiB")
    steady.finish()
    failures += steady.errors[:10]
    print(" ".join(f"{name[3:]}={count}" for name, count in sorted(done.items())))
    if broker.poll() is None:
        broker.terminate()
        if broker.wait(60) != 0:
            failures.append(f"the broker ended with {broker.returncode} when it was told to")
    if failures:
        print(f"failed, data and log in {folder}:", *failures, sep="\n  ")
        sys.exit(1)
    subprocess.run(["rm", "-rf", folder], check=True)
    print(f"{len(steady.acked)} records acknowledged, each in the log once, in order and read; {steady.again} read again after a rebalance")


if __name__ == "__main__":
    main()
