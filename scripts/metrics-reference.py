#!/usr/bin/env python3
"""Writes docs/reference/metrics.md from what brokers report.

It starts two nodes on loopback, and gives them a topic of each replication factor, a group and a mirror of a
third node with a tiered topic, because a broker omits metrics without samples. It scrapes until it has seen
every metric that src/monitoring/ names.
"""

import argparse
import contextlib
import dataclasses
import pathlib
import re
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[1]
TIMEOUT_S = 90
PARTITIONS_ROUTE = "/metrics/partitions"
# The heading for each file in src/monitoring/ that defines metrics, in the order of the page.
SECTIONS = {
    "metrics.rs": "Broker, cluster and topics",
    "process.rs": "Process",
    "shard_metrics.rs": "Shards",
    "limit_metrics.rs": "Limits and stalls",
    "stalls.rs": "Limits and stalls",
    "client_metrics.rs": "Users",
    "group_metrics.rs": "Groups",
    "share_metrics.rs": "Share groups",
    "transaction_metrics.rs": "Transactions",
    "cleaner_metrics.rs": "Compaction",
    "scrubber_metrics.rs": "Scrubber",
    "mirror_metrics.rs": "Mirrors",
    "tiering_metrics.rs": "Tiered storage",
    "registry_metrics.rs": "Schema registry",
}
# Labels that appear only in a state that this script does not produce.
RARE_LABELS = {"millrace_partition_damaged_segments": ["topic", "partition", "offsets"]}
INTRODUCTION = f"""\
<!-- @generated: `scripts/metrics-reference.py BINARY` writes it. -->

# Metrics

Metrics marked † are at `{PARTITIONS_ROUTE}`, and the others at `/metrics`. Labels are in braces.
Names that end in `_total` are counters, and the others are gauges unless they are marked as
histograms. A metric without samples is omitted. [Operations](../start/operations.md#monitoring)
covers scraping and alerts.
"""


@dataclasses.dataclass
class Metric:
    name: str
    kind: str
    text: str
    route: str
    labels: list[str]

    def row(self) -> str:
        name = self.name + ("_total" if self.kind == "counter" else "")
        labels = f"{{{','.join(self.labels)}}}" if self.labels else ""
        mark = " †" if self.route == PARTITIONS_ROUTE else ""
        kind = "Histogram. " if self.kind == "histogram" else ""
        return f"| `{name}{labels}`{mark} | {kind}{self.text} |\n"


def defined() -> dict[str, str]:
    """The heading for each metric in the source, in the order of the page. The names lack their unit."""
    names = {}
    for path in (ROOT / "src/monitoring").glob("*.rs"):
        code = path.read_text().split("#[cfg(test)]")[0]
        if found := re.findall(r'"((?:millrace|process)_[a-z_]+)",\s*["a-z]', code):
            names[path.name] = found
    if unknown := names.keys() - SECTIONS.keys():
        sys.exit(f"add a heading to SECTIONS for {', '.join(sorted(unknown))}")
    return {name: heading for file, heading in SECTIONS.items() for name in names[file]}


def scrape(address: str, route: str, metrics: dict[str, Metric]) -> None:
    """Adds the metrics of one route, by their names without the unit."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}{route}", timeout=30) as response:
        families = response.read().decode().split("# HELP ")[1:]
    for family in families:
        name, text = family.splitlines()[0].split(" ", 1)
        facts = dict(re.findall(r"^# (TYPE|UNIT) \S+ (\S+)$", family, re.MULTILINE))
        key = name.removesuffix(f"_{facts['UNIT']}") if "UNIT" in facts else name
        labels = [label for label in re.findall(r'[{,](\w+)="', family) if label != "le"] + RARE_LABELS.get(key, [])
        metrics[key] = Metric(name, facts["TYPE"], text, route, list(dict.fromkeys(labels)))


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]


@contextlib.contextmanager
def cluster(binary: str, count: int, has_store: bool = False) -> Iterator[tuple[str, list[str]]]:
    """Runs `count` nodes, and yields a bootstrap address and their admin addresses."""
    addresses = free_addresses(4 * count)
    kafka, peers, admin, registry = (addresses[first::4] for first in range(4))
    founders = ",".join(f"{node}@{address}" for node, address in enumerate(peers))
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="millrace-metrics-"))
        for node in range(count):
            serve = [binary, "serve", "--node-id", str(node), "--data-dir", f"{folder}/{node}", "--cores", "1", "--memory", "128MiB",
                     "--kafka-listen", kafka[node], "--cluster-listen", peers[node], "--admin-listen", admin[node],
                     "--peers", founders, "--set", "logging.level=error", "--set", f"registry.listen={registry[node]}",
                     "--set", "offsets.topic.replication.factor=1"]
            if has_store:
                pathlib.Path(folder, "store").mkdir(exist_ok=True)
                serve += ["--set", f"remote.storage.url=file://{folder}/store", "--set", "remote.storage.backup.interval.ms=1000"]
            stack.callback(stack.enter_context(subprocess.Popen(serve, stdout=subprocess.DEVNULL)).kill)
        for address in kafka:
            subprocess.run([binary, "cluster", "wait", "--timeout", f"{TIMEOUT_S}s", "--bootstrap", address],
                           stdout=subprocess.DEVNULL, check=True)
        yield kafka[0], admin


def join_streams_group(address: str) -> None:
    """Sends StreamsGroupHeartbeat 0 with a source that does not exist. No command joins such a group."""
    null, empty, one, end = b"\0", b"\1", b"\2", b"\0"
    header = struct.pack(">hhih", 88, 0, 0, -1) + end
    member = b"\4app" + b"\2m" + struct.pack(">ii", 0, 0) + null * 2 + struct.pack(">i", 60_000)
    topology = struct.pack(">bi", 1, 0) + one + b"\x020" + one + b"\7absent" + empty * 5 + end + end
    request = header + member + topology + empty * 3 + null + b"\xff" + null * 3 + struct.pack(">?", False) + end
    host, port = address.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        connection.recv(1)


def reported(binary: str, names: set[str]) -> dict[str, Metric]:
    metrics: dict[str, Metric] = {}
    with cluster(binary, 2) as (bootstrap, admin), cluster(binary, 1, has_store=True) as (source, tiered):
        def run(*command: str, at: str = bootstrap, check: bool = True) -> None:
            subprocess.run([binary, *command, "--bootstrap", at], input=b"record\n", check=check, timeout=TIMEOUT_S,
                           stdout=subprocess.DEVNULL, stderr=None if check else subprocess.DEVNULL)

        run("topic", "create", "copied", "--replicas", "2")
        run("produce", "copied")
        # One of these partitions has no replica on the group's coordinator.
        run("topic", "create", "spread", "--partitions", "2", "--replicas", "1")
        run("produce", "spread")
        run("group", "seek", "readers", "--topic", "spread", "--to", "beginning")
        run("group", "seek", "overtaken", "--topic", "copied", "--to", "beginning")
        run("topic", "trim", "copied", "--partition", "0", "--before", "1", "--yes")
        run("topic", "create", "mirrored", "--config", "remote.storage.enable=true", at=source)
        run("mirror", "create", "standby", "--from", source, "--topic", "mirrored")
        # The topic exists, so the response has an error.
        run("topic", "create", "copied", check=False)
        deadline = time.monotonic() + TIMEOUT_S
        while missing := names - metrics.keys():
            if time.monotonic() > deadline:
                sys.exit(f"no broker reports {', '.join(sorted(missing))}: give them samples in this script")
            join_streams_group(source)
            time.sleep(0.1)
            for address in tiered + admin:
                scrape(address, "/metrics", metrics)
                scrape(address, PARTITIONS_ROUTE, metrics)
    if unknown := metrics.keys() - names:
        sys.exit(f"{', '.join(sorted(unknown))} cannot be found in src/monitoring/: is the binary built from this checkout?")
    return metrics


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of millrace")
    parser.add_argument("--to", type=pathlib.Path, default=ROOT / "docs/reference/metrics.md", help="the file to write")
    options = parser.parse_args()
    headings = defined()
    metrics = reported(options.binary, set(headings))
    page = INTRODUCTION
    for heading in dict.fromkeys(headings.values()):
        page += f"\n## {heading}\n\n| metric | meaning |\n|---|---|\n"
        page += "".join(metrics[name].row() for name in headings if headings[name] == heading)
    options.to.write_text(page)


if __name__ == "__main__":
    main()
