"""A large cluster of real processes with the default timeouts. `scripts/soak.sh nodes` runs 50."""

import os
import time

import pytest
from cluster import Load, Node, free_ports
from confluent_kafka.admin import NewPartitions

NODES = int(os.environ.get("MILLRACE_NODES", "6"))
SETTINGS = {"broker.failover.timeout.ms": 900, "journal.bytes": 8 << 20}
PARTITIONS_PER_STEP = 4
# The threads of a librdkafka producer, one for each node, spin once its requests queue up, and take the cores from the
# nodes. With this linger, the five requests that a partition may have in flight cover more time than a lease.
LINGER_MS = 200


def create_in_steps(cluster, topic, partitions):
    """New partitions make their nodes connect to each other, which takes a node about 20 ms of CPU time. If 50 nodes
    do that at once on two cores, each waits for a core for longer than its lease."""
    cluster.create(topic, PARTITIONS_PER_STEP)
    admin = cluster.admin()
    for count in range(2 * PARTITIONS_PER_STEP, partitions + 1, PARTITIONS_PER_STEP):
        time.sleep(0.2)
        admin.create_partitions([NewPartitions(topic, count)])[topic].result(20)


@pytest.mark.soak
@pytest.mark.alone
def test_many_nodes_keep_their_leases_and_outlive_a_rack(make_cluster):
    cluster = make_cluster(settings=SETTINGS, racks=True)
    for number in range(4, NODES + 1):
        kafka_port, cluster_port = free_ports(2)
        peers = f"{cluster.peers},{number}@127.0.0.1:{cluster_port}"
        same_rack = cluster.node(number - 3).settings
        cluster.nodes.append(Node(number, cluster.dir / str(number), kafka_port, cluster_port, peers, same_rack, 1))
        cluster.node(number).launch().wait_ready()
    create_in_steps(cluster, "wide", 4 * NODES)
    cluster.create("t")
    load = Load(cluster, "t", linger_ms=LINGER_MS)
    time.sleep(20)
    for text in ["quorum does not answer, and", "fencing a broker", "proposes another ISR"]:
        assert not [node.number for node in cluster.nodes if text in node.log_text()], text

    rack = cluster.nodes[::3]
    for node in rack:
        node.kill()
    cluster.wait_in_sync("wide", 2)
    acked = len(load.acked)
    cluster.wait("the producers go on", lambda: len(load.acked) > acked + 1_000)
    for node in rack:
        node.launch().wait_ready()
    cluster.wait_in_sync("wide")
    assert load.finish() > 1_000
    assert not [node.number for node in cluster.nodes if "this broker was fenced" in node.log_text()]
