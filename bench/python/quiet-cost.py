#!/usr/bin/env python3
"""Measures what quiet partitions cost in a cluster with the default timeouts.

write      the time of a write to a topic that has been quiet, to that of a topic that is written every second
datagrams  the UDP datagrams that a node with replicas sends in a second, once all its partitions are quiet

`datagrams` counts all UDP traffic of the network namespace, so give it one of its own. Use the Python that
`scripts/test.sh clients` installs:

    unshare --map-root-user --net sh -c 'ip link set lo up && \\
        target/test-tools/venv/bin/python bench/python/quiet-cost.py PROGRAM datagrams --nodes 24'
"""

import argparse
import os
import pathlib
import statistics
import struct
import time
from typing import Any

import measuring

# isort: split
from frames import answer

DEFAULT_TIMEOUTS = {
    "broker.failover.timeout.ms": 900,
    "replica.straggler.time.min.ms": 150,
    "broker.slow.disk.timeout.ms": 1_000,
}
QUIET_TOPICS = 12
# Partitions of one topic that is never written. Wider topics would stall nodes that share their cores.
IDLE_TOPIC_PARTITIONS = 250
# Links have heartbeats for 30 s after their last write.
SETTLING_S = 45


def create(cluster: Any, topic: str, partitions: int) -> None:
    cluster.create(topic, partitions)
    time.sleep(0.2)
    cluster.wait_in_sync(topic)


def write_ms(port: int, topic: str) -> float:
    """The time of one record with acks=all. A first request on the new connection is not counted."""
    from transaction_requests import batch

    frame = measuring.produce_request(topic, 1, batch(["x" * 100]), "quiet-cost", 30_000)
    with measuring.connect(port) as connection:
        # ApiVersions v0, without a client id.
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 0, -1))
        answer(connection)
        began = time.monotonic()
        connection.sendall(frame)
        response = answer(connection)
        ended = time.monotonic()
    measuring.check_written(response, topic)
    return (ended - began) * 1000


def accusations(cluster: Any) -> int:
    texts = ["proposes another ISR", "fencing a broker"]
    return sum(node.log_text().count(text) for node in cluster.nodes for text in texts)


def measure_write(cluster: Any, options: argparse.Namespace) -> None:
    for number in range(options.idle_partitions // IDLE_TOPIC_PARTITIONS):
        create(cluster, f"idle-{number}", IDLE_TOPIC_PARTITIONS)
    quiet_topics = [f"quiet-{number}" for number in range(QUIET_TOPICS)]
    topics = ["busy", *quiet_topics]
    for topic in topics:
        create(cluster, topic, 1)
    ports = {topic: cluster.node(cluster.partitions(topic)[0].leader).port for topic in topics}
    for topic in topics:
        write_ms(ports[topic], topic)
    accusations_before = accusations(cluster)
    busy: list[float] = []
    quiet: list[float] = []
    for second in range(options.quiet_seconds + QUIET_TOPICS):
        busy.append(write_ms(ports["busy"], "busy"))
        time.sleep(0.5)
        if second >= options.quiet_seconds:
            topic = quiet_topics.pop()
            quiet.append(write_ms(ports[topic], topic))
        time.sleep(0.5)
    # The speed of a shared machine changes within minutes.
    busy = busy[-2 * QUIET_TOPICS :]
    print(f"a write every second, ms: {measuring.spread(busy)}")
    print(f"a write after {options.quiet_seconds} quiet seconds, ms: {measuring.spread(quiet)}")
    print(f"ratio of the medians: {statistics.median(quiet) / statistics.median(busy):.2f}")
    print(f"ISR changes and fenced brokers: {accusations(cluster) - accusations_before}")


def datagrams_sent() -> int:
    lines = pathlib.Path("/proc/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("OutDatagrams")])


def measure_datagrams(cluster: Any, options: argparse.Namespace) -> None:
    # Each shard leads two partitions.
    for number in range(2 * options.nodes):
        create(cluster, f"idle-{number}", options.shards)
    time.sleep(SETTLING_S)
    before = datagrams_sent()
    time.sleep(options.counted_seconds)
    rate = (datagrams_sent() - before) / options.counted_seconds / options.nodes
    print(f"datagrams of a node in a second: {rate:.1f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=pathlib.Path, help="the path of millrace")
    parser.add_argument("case", choices=["write", "datagrams"])
    parser.add_argument("--nodes", type=int, default=3, help="three of them vote; default: %(default)s")
    parser.add_argument("--shards", type=int, default=4, help="of each node; default: %(default)s")
    parser.add_argument("--memory-mib", type=int, default=256, help="of each node; default: %(default)s")
    parser.add_argument("--idle-partitions", type=int, default=0, help="for `write`; default: %(default)s")
    parser.add_argument("--quiet-seconds", type=int, default=600, help="for `write`; default: %(default)s")
    parser.add_argument("--counted-seconds", type=int, default=60, help="for `datagrams`; default: %(default)s")
    options = parser.parse_args()
    if options.nodes < measuring.VOTERS:
        parser.error(f"--nodes is at least {measuring.VOTERS}")
    os.environ["MILLRACE_TEST_BINARY"] = str(options.program.resolve())
    settings = {**DEFAULT_TIMEOUTS, "journal.bytes": 8 << 20}
    with measuring.several_nodes(settings, options.nodes, options.shards, options.memory_mib) as cluster:
        (measure_write if options.case == "write" else measure_datagrams)(cluster, options)


main()
