"""`millrace cluster wait` ends once a cluster is in sync, or its time has run out."""

import json
import signal
import socket
import subprocess

from commands import millrace
from conftest import BINARY, clean_environment


def test_it_waits_for_a_node_and_its_replicas(make_cluster):
    cluster = make_cluster()
    wait = ["cluster", "wait", "--bootstrap", cluster.bootstrap, "--output", "json", "--timeout"]
    cluster.create("t", partitions=1, **{"leader.replication.throttled.replicas": "*"})
    assert json.loads(millrace(*wait, "1m")[0]).items() >= {"in_sync": True, "reason": None}.items()

    # The other nodes still count a node as in sync that has just begun to hang.
    cluster.node(3).signal(signal.SIGSTOP)
    assert not json.loads(millrace(*wait, "500ms", code=3)[0])["in_sync"]
    cluster.node(3).kill()
    cluster.wait("it is named", lambda: "these nodes are down: 3" in millrace(*wait, "1s", code=3)[1], timeout=60)

    # The throttle keeps its replicas behind after it has started.
    millrace("produce", "t", "--bootstrap", cluster.bootstrap, input=(b"x" * 100_000 + b"\n") * 60)
    throttle = ["broker", "default", "--bootstrap", cluster.bootstrap]
    millrace("config", "set", *throttle, "leader.replication.throttled.rate=1024")
    cluster.node(3).launch().wait_ready()
    cluster.wait("they are named", lambda: "under-replicated: t-" in millrace(*wait, "1s", code=3)[1], timeout=60)
    with subprocess.Popen([BINARY, *wait, "1m"], stdout=subprocess.PIPE, env=clean_environment()) as waiting:
        millrace("config", "unset", *throttle, "leader.replication.throttled.rate")
        assert json.loads(waiting.stdout.read())["in_sync"]
    assert waiting.returncode == 0
    assert json.loads(cluster.command("status", "--output", "json"))["under_replicated"] == 0


def test_it_waits_until_all_nodes_of_a_new_cluster_take_replicas(make_cluster):
    cluster = make_cluster(start=False)
    for node in cluster.nodes:
        node.launch()
    millrace("cluster", "wait", "--bootstrap", cluster.bootstrap, "--timeout", "1m")
    millrace("topic", "create", "t", "--replicas", 3, "--bootstrap", cluster.bootstrap)


def test_a_silent_broker_is_waited_for_and_a_wrong_address_is_not():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        wait = ["cluster", "wait", "--bootstrap", f"127.0.0.1:{silent.getsockname()[1]}", "--timeout"]
        # The first check takes 5 s to fail, and would give another reason.
        assert millrace(*wait, "200ms", code=3) == (b"", "millrace: the cluster is not in sync after 200ms: a node has not responded\n")
        assert "such as" in millrace(*wait, 60, code=2)[1]
    assert "--bootstrap" in millrace("cluster", "wait", "--bootstrap", "127.0.0.1:no-port", code=1)[1]
