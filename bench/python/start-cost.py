#!/usr/bin/env python3
"""Measures the time from `podman run` to a group's first record, and the memory then. It needs kcat and port 9092."""

import argparse
import re
import statistics
import subprocess
import time
from dataclasses import dataclass

from measuring import spread, take_turns

ADDRESS = "127.0.0.1:9092"
VARIABLES = {
    "CLUSTER_ID": "AAAAAAAAAAAAAAAAAAAAZA",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://localhost:9093",
    "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{ADDRESS}",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}


@dataclass
class Cost:
    seconds: float
    resident_mib: float


def run(*command: str, stdin: str = "") -> str:
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout


def wait_until_started(container: str) -> None:
    """Reads the log, as Testcontainers does."""
    with subprocess.Popen(["podman", "logs", "--follow", container], stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as log:
        has_started = any(b"Kafka Server started" in line for line in log.stdout or [])
        log.terminate()
    if not has_started:
        raise SystemExit("the container has ended before its broker started")


def measure(image: str) -> Cost:
    environment = [f"--env={name}={value}" for name, value in VARIABLES.items()]
    began = time.monotonic()
    container = run("podman", "run", "--detach", f"--publish={ADDRESS}:9092", *environment, image).strip()
    try:
        wait_until_started(container)
        run("kcat", "-b", ADDRESS, "-P", "-t", "first", stdin="hello\n")
        consume = ["timeout", "120", "kcat", "-b", ADDRESS, "-qu", "-c1", "-X", "auto.offset.reset=earliest", "-G", "group", "first"]
        with subprocess.Popen(consume, stdout=subprocess.PIPE) as consumer:
            if not consumer.stdout or consumer.stdout.readline() != b"hello\n":
                raise SystemExit(f"{image} has not returned the record")
            seconds = time.monotonic() - began
        (kib,) = re.findall(r"VmRSS:\s*(\d+)", run("podman", "exec", container, "cat", "/proc/1/status"))
        return Cost(seconds, int(kib) / 1024)
    finally:
        run("podman", "rm", "--force", "--time=0", "--volumes", container)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("images", nargs="+", help="such as millrace and apache/kafka")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    rounds = take_turns({image: image for image in options.images}, 1 + options.rounds, measure)
    # The first round fills the page cache.
    for image, (_, *costs) in rounds.items():
        mib = statistics.median(cost.resident_mib for cost in costs)
        print(f"{image}: {spread([cost.seconds for cost in costs])} s, {mib:.0f} MiB")


if __name__ == "__main__":
    main()
