"""A second machine with the id of an existing node and an empty folder replaces that node only if
it is gone."""

import signal

import pytest
from cluster import produce_to_each_partition, second


def second_with_its_configuration(cluster, number):
    """The same, with a copied configuration: it states the first machine's address."""
    double = second(cluster, number)
    double.peers = cluster.node(number).peers
    double.cluster_host, double.cluster_port = "127.0.0.2", cluster.node(number).cluster_port
    return double


@pytest.fixture
def paused(make_cluster, request):
    cluster = make_cluster()
    cluster.create("t")
    produce_to_each_partition(cluster)
    third = cluster.node(3)
    third.signal(signal.SIGSTOP)
    cluster.wait("it is fenced", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
    double = getattr(request, "param", second)(cluster, 3)
    double.launch()
    cluster.wait("it is told", lambda: "may still run" in double.log_text() and "replace-node 3" in double.log_text())
    return cluster, third, double


@pytest.mark.parametrize("paused", [second, second_with_its_configuration], indirect=True)
def test_a_paused_node_keeps_its_place(paused):
    cluster, third, double = paused
    third.signal(signal.SIGCONT)
    cluster.wait_in_sync("t")
    cluster.wait("it is told so", lambda: "is in use by a broker with another data folder" in double.log_text(), timeout=30)
    double.kill()
    cluster.nodes.remove(double)
    produce_to_each_partition(cluster)


def test_an_operator_gives_a_paused_nodes_place_away(paused):
    cluster, third, double = paused
    # The paused node cannot answer commands.
    cluster.nodes.remove(third)
    assert "from another machine, once" in cluster.command("replace-node", 3)
    double.wait_ready()
    cluster.wait_in_sync("t")
    third.signal(signal.SIGCONT)
    # It would go on as a leader for clients that still reach it.
    assert third.process.wait(30) == 1
    assert "has since joined the cluster with another data folder" in third.log_text()
    cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)


def test_a_process_that_is_gone_needs_no_word(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    produce_to_each_partition(cluster)
    third = cluster.node(3)
    third.kill()
    cluster.wait("it is fenced", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
    double = second(cluster, 3)
    cluster.nodes.remove(third)
    double.launch().wait_ready()
    cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)
