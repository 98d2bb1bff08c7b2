#!/usr/bin/env python3
"""Measures how long a partition accepts no writes when its leader is killed or stopped. Starts three
nodes with scripts/cluster-local.sh and prints, for each round, the longest pause between
acknowledgements of a producer (acks=all, a record every 2 ms).

Needs confluent-kafka: scripts/test.sh installs it into target/test-tools/venv.
"""

import argparse
import contextlib
import itertools
import multiprocessing
import os
import pathlib
import statistics
import struct
import threading
import time
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from measuring import connect, run

# isort: split
from frames import answer, request, text

SCRIPT = pathlib.Path(__file__).resolve().parents[2] / "scripts/cluster-local.sh"


def cluster(*arguments):
    return run([SCRIPT, *arguments], f"{' '.join(arguments)}: ")


def flood(port: int, is_on: Any, changes: Any) -> None:
    """Changes a setting through one node without a pause while `is_on` is set, and counts the changes."""
    while True:
        with contextlib.suppress(OSError), connect(port) as connection:
            for n in itertools.count(1 << 40):
                is_on.wait()
                # IncrementalAlterConfigs v0 sets one value of one topic.
                setting = struct.pack(">i", 1) + text("retention.ms") + b"\0" + text(str(n + port * 1_000_000))
                connection.sendall(request(44, 0, struct.pack(">ib", 1, 2) + text("flooded") + setting + b"\0"))
                is_changed = answer(connection)[12:14] == b"\0\0"
                with changes.get_lock():
                    changes.value += is_changed
        time.sleep(0.05)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=20, help="how many leaders are killed (default: 20)")
    parser.add_argument("--signal", choices=["KILL", "TERM"], default="KILL", help="default: KILL")
    parser.add_argument("--partitions", type=int, default=1, help="of the topic, all idle but one (default: 1)")
    parser.add_argument(
        "--flood", action="store_true", help="in every second round, clients of all nodes change the metadata"
    )
    options = parser.parse_args()
    bootstrap = cluster("up", "3", "--cores", "1", "--memory", "512MiB").split()[-1]
    try:
        measure(options, bootstrap)
    finally:
        cluster("down")


def measure(options, bootstrap):
    is_flooded, changes = multiprocessing.Event(), multiprocessing.Value("q")
    # Two for each node, so that one always waits. They are forked before librdkafka has threads.
    for address in 2 * bootstrap.split(",") if options.flood else []:
        arguments = (int(address.split(":")[1]), is_flooded, changes)
        multiprocessing.Process(target=flood, args=arguments, daemon=True).start()
    # `none`: otherwise librdkafka may return to the bootstrap addresses while a broker is down and
    # lose a request (tests/clients/applications/test_python_clients.py), which would be measured as a pause.
    admin = AdminClient({"bootstrap.servers": bootstrap, "metadata.recovery.strategy": "none"})
    for created in admin.create_topics([NewTopic("t", options.partitions, 3), NewTopic("flooded", 1, 3)]).values():
        created.result(60)
    acks, failures, stop = [], [], threading.Event()

    def produce():
        producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "log_level": 0,
                "enable.idempotence": True,
                "linger.ms": 0,
                "retry.backoff.ms": 10,
                "retry.backoff.max.ms": 50,
                "reconnect.backoff.ms": 10,
                "reconnect.backoff.max.ms": 100,
                "topic.metadata.refresh.fast.interval.ms": 20,
            }
        )

        def done(error, _):
            acks.append(time.monotonic()) if error is None else failures.append(str(error))

        while not stop.is_set():
            producer.produce("t", b"x" * 100, partition=0, on_delivery=done)
            producer.poll(0)
            time.sleep(0.002)
        producer.flush(30)

    def state():
        return admin.list_topics("t", timeout=10).topics["t"].partitions

    thread = threading.Thread(target=produce, daemon=True)
    thread.start()
    # librdkafka gets its producer id half a second after its start at the earliest.
    while not acks:
        time.sleep(0.05)
    pauses, others = [], []
    for round_number in range(options.rounds):
        while any(len(p.isrs) < 3 for p in state().values()):
            time.sleep(0.05)
        changes.value = 0
        if options.flood and round_number % 2:
            is_flooded.set()
        time.sleep(0.7)
        victim = state()[0].leader
        began = time.monotonic()
        cluster("kill" if options.signal == "KILL" else "stop", str(victim))
        while any(p.leader in (-1, victim) for p in state().values()):
            time.sleep(0.01)
        others.append(time.monotonic() - began)
        elsewhere = time.monotonic()
        while acks[-1] < elsewhere:
            time.sleep(0.05)
        time.sleep(0.5)
        around = [t for t in acks if t > began - 0.1]
        pauses.append(max(b - a for a, b in zip(around, around[1:])))
        beside = f" beside {changes.value} changes" if is_flooded.is_set() else ""
        is_flooded.clear()
        print(f"round {round_number + 1}: {pauses[-1] * 1000:.0f} ms{beside}", flush=True)
        pid = int((pathlib.Path(os.environ.get("CLUSTER_DIR", "target/cluster-local")) / str(victim) / "pid").read_text())
        while os.path.exists(f"/proc/{pid}") and "State:\tZ" not in pathlib.Path(f"/proc/{pid}/status").read_text():
            time.sleep(0.05)
        cluster("start", str(victim))
    stop.set()
    thread.join()
    if options.flood and len(pauses) > 1:
        calm, flooded = (statistics.median(pauses[first::2]) * 1000 for first in (0, 1))
        print(f"median pause: {calm:.0f} ms, and {flooded:.0f} ms in a flood ({flooded / calm:.2f} times)")
    pauses.sort()
    at = lambda q: pauses[min(len(pauses) - 1, int(len(pauses) * q))] * 1000
    print(
        f"{options.rounds} times SIG{options.signal}, {options.partitions} partitions: pause p50 {at(0.5):.0f} ms, p99 {at(0.99):.0f} ms, "
        f"new leaders for all within {max(others) * 1000:.0f} ms; {len(acks)} acknowledged, {len(failures)} failed"
    )


main()
