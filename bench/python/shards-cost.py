#!/usr/bin/env python3
"""Compares what one partition's background work costs with one shard and with many.

Two clusters of two nodes run side by side on loopback, with the same memory. Each round fills a
partition in both, in rotating order, and measures three things: copying it to the second node, the
same under a throttle, and compacting it. The result is the median ratio of many shards to one, for
the elapsed time and for the CPU time of both nodes. Run it on a quiet machine.
"""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable

from measuring import cpu_seconds, free_ports, is_ready, run, running, spread

TASKS = ("copy", "throttled copy", "compaction")
THROTTLE = "leader.replication.throttled.rate"
# A throttled copy takes this long if it gets the whole rate.
THROTTLED_S = 2
PATIENCE_S = 600
POLL_S = 0.005


@dataclasses.dataclass(frozen=True)
class Cost:
    seconds: float
    cpu_seconds: float


class Cluster:
    """Two nodes, which `stack` stops."""

    def __init__(self, options: argparse.Namespace, shards: int, folder: pathlib.Path, stack: contextlib.ExitStack) -> None:
        self.binary = options.binary
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("MILLRACE_")}
        self.environment["XDG_CONFIG_HOME"] = os.devnull
        client_ports = [free_ports() for _ in range(2)]
        cluster_ports = [free_ports(shards) for _ in range(2)]
        self.port = client_ports[0]
        self.log = folder / "1.log"
        folder.mkdir()
        peers = ",".join(f"{n}@127.0.0.1:{port}" for n, port in enumerate(cluster_ports, 1))
        self.nodes = []
        for n, (client_port, cluster_port) in enumerate(zip(client_ports, cluster_ports, strict=True), 1):
            command = [
                self.binary, "serve", "--data-dir", str(folder / str(n)), "--node-id", str(n), "--peers", peers,
                "--kafka-listen", f"127.0.0.1:{client_port}", "--cluster-listen", f"127.0.0.1:{cluster_port}",
                "--admin-listen", "127.0.0.1:0", "--cores", str(shards), "--memory", options.memory,
                # Journals of the default size would take 8 GiB for each node with 63 shards.
                "--set", f"journal.bytes={options.journal_mib << 20}",
                "--set", "log.cleaner.backoff.ms=100", "--set", "log.scrubber.io.max.bytes.per.second=0",
                "--set", "auto.core.rebalance.enable=false",
            ]  # fmt: skip
            with open(folder / f"{n}.log", "w") as log:
                node = stack.enter_context(running(command, stdout=subprocess.PIPE, stderr=log, env=self.environment))
            self.nodes.append(node)
        for n, node in enumerate(self.nodes, 1):
            if not is_ready(node):
                raise SystemExit(f"node {n} did not start:\n{(folder / f'{n}.log').read_text()}")

    def command(self, *arguments: str) -> list[str]:
        return [self.binary, *arguments, "--bootstrap", f"127.0.0.1:{self.port}"]

    def run(self, *arguments: str, lines: pathlib.Path = pathlib.Path(os.devnull)) -> None:
        with open(lines) as stdin:
            run(self.command(*arguments), f"`millrace {' '.join(arguments)}` failed:\n", stdin=stdin, env=self.environment)

    def measure(self, arguments: list[str], is_done: Callable[[], bool]) -> Cost:
        """The cost from the start of a command until `is_done`. The command itself polls too seldom."""
        pids = [node.pid for node in self.nodes]
        began, cpu_before = time.monotonic(), cpu_seconds(pids)
        with subprocess.Popen(
            self.command(*arguments), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=self.environment
        ) as command:
            while not is_done():
                if command.poll() or time.monotonic() - began > PATIENCE_S:
                    command.kill()
                    raise SystemExit(f"`millrace {' '.join(arguments)}` had no effect:\n{command.communicate()[1]}")
                time.sleep(POLL_S)
            cost = Cost(time.monotonic() - began, cpu_seconds(pids) - cpu_before)
            command.communicate()
        return cost

    def copy(self, topic: str) -> Cost:
        """Adds a replica on node 2, and removes it again."""
        name = topic.encode()
        metadata_v0 = struct.pack(f">hhihih{len(name)}s", 3, 0, 0, -1, 1, len(name), name)
        with socket.create_connection(("127.0.0.1", self.port)) as connection, connection.makefile("rb") as responses:

            def is_in_sync() -> bool:
                connection.sendall(struct.pack(">i", len(metadata_v0)) + metadata_v0)
                response = responses.read(int.from_bytes(responses.read(4), "big"))
                # The response ends with the ISR of the only partition: a count, and the nodes.
                return struct.unpack(">iii", response[-12:]) in ((2, 1, 2), (2, 2, 1))

            cost = self.measure(["cluster", "reassign", f"{topic}-0", "--to", "1,2"], is_in_sync)
        self.run("cluster", "reassign", f"{topic}-0", "--to", "1")
        return cost

    def compact(self, topic: str, records: int) -> Cost:
        with open(self.log) as log:
            log.seek(0, os.SEEK_END)
            logged = ""

            def is_cleaned() -> bool:
                nonlocal logged
                logged += log.read()
                return re.search(rf"cleaned a log.* cleaned_to={records}\b", logged) is not None

            settings = ["cleanup.policy=compact", "max.compaction.lag.ms=1"]
            return self.measure(["config", "set", "topic", topic, *settings], is_cleaned)

    def round(self, topic: str, lines: pathlib.Path, records: int) -> list[Cost]:
        """The cost of each of `TASKS`."""
        self.run("topic", "create", topic, "--partitions", "1", "--replicas", "1")
        self.run("cluster", "reassign", f"{topic}-0", "--to", "1")
        self.run("produce", topic, "--key-separator", ":", lines=lines)
        costs = [self.copy(topic)]
        self.run("config", "set", "broker", "1", f"{THROTTLE}={lines.stat().st_size // THROTTLED_S}")
        costs.append(self.copy(topic))
        self.run("config", "unset", "broker", "1", THROTTLE)
        costs.append(self.compact(topic, records))
        self.run("topic", "delete", topic)
        return costs


def ratios(one: list[float], many: list[float]) -> str:
    # CPU time is counted in ticks, so a tiny run may have used none.
    each = [b / a for a, b in zip(one, many, strict=True) if a > 0]
    return spread(each) if each else "too short"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="the broker, such as target/release/millrace")
    parser.add_argument("--shards", type=int, default=63, help="default: %(default)s")
    parser.add_argument("--keys", type=int, default=1_000_000, help="each has two records; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=4, help="default: %(default)s")
    parser.add_argument("--memory", default="8GiB", help="of each node; default: %(default)s")
    parser.add_argument("--journal-mib", type=int, default=8, help="of each shard; default: %(default)s")
    parser.add_argument("--dir", help="for the data, on a disk; default: that for temporary files")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="millrace-", dir=options.dir)))
        records, lines = 2 * options.keys, folder / "records"
        with open(lines, "w") as file:
            file.writelines(f"{n % options.keys:09}:{n:089}\n" for n in range(records))
        counts = (1, options.shards)
        clusters = [Cluster(options, shards, folder / f"cluster-{n}", stack) for n, shards in enumerate(counts)]
        costs: tuple[list[list[Cost]], list[list[Cost]]] = ([], [])
        for number in range(options.rounds):
            for side in (0, 1) if number % 2 == 0 else (1, 0):
                costs[side].append(clusters[side].round(f"round{number}", lines, records))
                shown = (f"{t} {c.seconds:.2f} s, CPU {c.cpu_seconds:.2f} s" for t, c in zip(TASKS, costs[side][-1], strict=True))
                print(f"round {number + 1}, shards {counts[side]:3}: {'; '.join(shown)}", flush=True)
    print(f"\n{options.shards} shards against 1, median and range of the rounds")
    for index, task in enumerate(TASKS):
        one, many = ([of_round[index] for of_round in side] for side in costs)
        elapsed = ratios([c.seconds for c in one], [c.seconds for c in many])
        cpu = ratios([c.cpu_seconds for c in one], [c.cpu_seconds for c in many])
        print(f"{task:15} time {elapsed:22} CPU {cpu}")


if __name__ == "__main__":
    main()
