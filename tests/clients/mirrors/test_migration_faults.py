"""Applications move from three nodes of Apache Kafka to three of Millrace, while leaders die on both
sides. scripts/soak.sh runs it."""

import contextlib
import time

import pytest
from commands import shown
from conftest import BINARY
from faults import ROUNDS, Faults, Program, start_cluster
from kafka_cluster import KafkaCluster
from kafka_tools import needs_java
from moving import KAFKA_SETTINGS, Applications, wait_for_copy
from timing import wait

pytestmark = [needs_java, pytest.mark.soak(only=True)]


def partitions(kafka):
    admin = kafka.admin()
    topics = admin.list_topics(timeout=30).topics
    return {(name, index): p for name, topic in topics.items() for index, p in topic.partitions.items()}


def find_leader(kafka, topic):
    return kafka.node(partitions(kafka)[topic, 0].leader)


@contextlib.contextmanager
def node_down(kafka, node):
    """Kills a node of Kafka. It starts again after the block, once others have taken over."""
    node.kill()
    print("killed Kafka's node", node.number)
    yield
    wait("Kafka elects other leaders", lambda: all(p.leader != node.number for p in partitions(kafka).values()), 120)
    node.launch().wait_ready()
    wait("Kafka's replicas are in sync", lambda: all(len(p.isrs) == 3 for p in partitions(kafka).values()), 120)


def kill_leader(kafka, topic):
    with node_down(kafka, find_leader(kafka, topic)):
        pass


def quorum_leader(cluster):
    nodes = shown(cluster, "cluster", "status")["nodes"]
    return cluster.node(next(node["node"] for node in nodes if node["quorum"] == "leader"))


def wait_for_seal(cluster, promote):
    """Returns the node that promotes, as soon as it has sealed the mirror."""
    until = time.monotonic() + 300
    while not (nodes := [node for node in cluster.nodes if 'state="promoting"' in node.log_text()]):
        assert time.monotonic() < until and promote.process.poll() in (None, 0), promote.context()
        time.sleep(0.002)
    return nodes[0]


def promote_under_faults(kafka, cluster, faults, numbers):
    with numbers.writing(kafka):
        promote = Program(cluster, "promote", BINARY, "mirror", "promote", "move", "--quiet-for", "30s", "--wait", "30m",
                          "--bootstrap", cluster.bootstrap)
        with node_down(kafka, find_leader(kafka, numbers.topic)):
            faults.kill(cluster.node(cluster.partitions(numbers.topic)[0].leader))
        assert promote.process.poll() is None, promote.context()
    leader = find_leader(kafka, numbers.topic)
    node = wait_for_seal(cluster, promote)
    # The seal lasts for a moment only, so on a busy machine this may come just after the promotion.
    node.kill()
    with node_down(kafka, leader):
        print("killed node", node.number, "after" if 'state="promoted"' in node.log_text() else "during", "the seal")
        node.launch().wait_ready()
    promote.finish(300)
    faults.wait_in_sync()


@pytest.mark.timeout(1_500 * ROUNDS)
def test_applications_move_while_leaders_die(make_cluster):
    cluster = start_cluster(make_cluster, 3)
    faults = Faults(cluster)
    with KafkaCluster(3, KAFKA_SETTINGS) as kafka:
        applications = Applications(kafka, cluster)
        wait_for_copy(kafka, cluster, "echo")
        applications.work_at_kafka(seconds=100 * ROUNDS, faults=ROUNDS * [
            lambda: kill_leader(kafka, "echo"),
            lambda: faults.kill(cluster.node(cluster.partitions("echo")[0].leader)),
            lambda: faults.kill(quorum_leader(cluster)),
            lambda: faults.transfer_cores("data", "sum"),
            lambda: faults.reassign("data", "sum"),
        ])
        promote_under_faults(kafka, cluster, faults, applications.numbers)
        applications.finish_at_millrace()
