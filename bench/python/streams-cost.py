#!/usr/bin/env python3
"""Measures how long a Kafka Streams application in a streams group pauses, on three nodes of Millrace and of Kafka.

Two instances count words exactly once, with one standby. After one of them leaves, or after the group's coordinator
is killed, words are written to all partitions. The pause lasts until all are counted. Both clusters have their default
timeouts. It needs the Python packages and the jars of the tests.
"""

import argparse
import contextlib
import os
import random
import time
from collections.abc import Iterator
from typing import Any

import measuring

NODES = 3
# Until a group of Millrace has returned to the configured heartbeat interval, which is Kafka's.
SETTLING_SECONDS = 45
HEARTBEAT_SECONDS = 5
SETTINGS = {
    "group.streams.num.standby.replicas": 1,
    "offsets.topic.num.partitions": NODES,
    "transaction.state.log.num.partitions": NODES,
}


@contextlib.contextmanager
def started(system: str) -> Iterator[Any]:
    from kafka_cluster import KafkaCluster

    if system == "Kafka":
        with KafkaCluster(NODES, SETTINGS) as kafka:
            kafka.clients = []
            kafka.logs = str
            try:
                yield kafka
            finally:
                for client in kafka.clients:
                    client.close()
        return
    with measuring.several_nodes(SETTINGS, NODES) as cluster:
        yield cluster


def measure(cluster: Any, rounds: int) -> dict[str, list[float]]:
    """Seconds of each pause, by its cause."""
    import streams_counts
    from group_requests import GroupClient
    from transaction_requests import GROUP

    client = GroupClient(cluster.bootstrap)
    client.create(streams_counts.PARTITIONS, NODES, "words")
    client.create(1, NODES, "counts")
    words = streams_counts.Words(cluster.bootstrap)
    cluster.clients += [client, words]
    stays = streams_counts.start_instance(cluster, "stays")
    leaves = streams_counts.start_instance(cluster, "leaves")

    def pause() -> float:
        began = time.monotonic()
        words.write()
        words.wait_until_counted(stays)
        return time.monotonic() - began

    pauses: dict[str, list[float]] = {"the coordinator is killed": [], "an instance leaves": []}
    for _ in range(rounds):
        streams_counts.wait_for_standbys(stays, client)
        pause()
        coordinator = cluster.nodes[client.coordinator(streams_counts.GROUP, GROUP)[1].node_id - 1]
        coordinator.kill()
        pauses["the coordinator is killed"].append(pause())
        coordinator.launch().wait_ready()
        time.sleep(SETTLING_SECONDS + random.uniform(0, HEARTBEAT_SECONDS))
        leaves.finish()
        pauses["an instance leaves"].append(pause())
        leaves.start()
    return pauses


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of millrace")
    parser.add_argument("--rounds", type=int, default=7)
    arguments = parser.parse_args()
    os.environ["MILLRACE_TEST_BINARY"] = os.path.abspath(arguments.program)
    os.environ.setdefault("MILLRACE_TEST_JAVA_LIB", str(measuring.ROOT / "target/test-tools/java"))
    for system in ("Millrace", "Kafka"):
        with started(system) as cluster:
            for cause, seconds in measure(cluster, arguments.rounds).items():
                print(f"{system}, {cause}: {measuring.spread(seconds)} s", flush=True)


if __name__ == "__main__":
    main()
