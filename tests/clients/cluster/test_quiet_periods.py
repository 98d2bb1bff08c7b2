"""A cluster with the default timeouts, whose partitions are quiet for longer than their links have heartbeats."""

import time

import pytest
from cluster import Load, produce_to_each_partition

DEFAULT_TIMEOUTS = {
    "broker.failover.timeout.ms": 900,
    "replica.straggler.time.min.ms": 150,
    "broker.slow.disk.timeout.ms": 1_000,
}
QUIET_SECONDS = 36


@pytest.mark.alone
def test_links_outlast_a_quiet_period_and_only_a_kill_changes_an_isr(make_cluster):
    cluster = make_cluster(cores=2, settings={**DEFAULT_TIMEOUTS, "logging.level": "info,millrace::replication::link=debug"})
    cluster.create("t")
    produce_to_each_partition(cluster)
    cluster.wait_in_sync("t")

    def count(text):
        return sum(node.log_text().count(text) for node in cluster.nodes)

    events = ["connected to a follower", "cannot connect to a follower", "proposes another ISR", "fencing a broker"]
    before = [count(event) for event in events]
    assert before[0] >= 6, cluster.logs()
    time.sleep(QUIET_SECONDS)
    produce_to_each_partition(cluster)
    assert [count(event) for event in events] == before, cluster.logs()

    cluster.create("after")
    load = Load(cluster, "after")
    cluster.node(1).kill()
    cluster.wait_in_sync("t", 2)
    produce_to_each_partition(cluster)
    cluster.node(1).launch().wait_ready()
    cluster.wait_in_sync("t")
    assert load.finish() > 0
