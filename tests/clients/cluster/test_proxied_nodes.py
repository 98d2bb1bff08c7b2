"""A node behind a proxy that ends its connections and refuses new ones. That looks like the node's death."""

import contextlib
import select
import shutil
import signal
import socket
import threading
import time

import pytest
from cluster import produce_to_each_partition, second


class Proxy:
    """Passes TCP and UDP from 127.0.0.1 to the same port of 127.0.0.2."""

    def __init__(self, port):
        self.target = ("127.0.0.2", port)
        self.listener = socket.create_server(("127.0.0.1", port))
        self.datagrams = socket.socket(type=socket.SOCK_DGRAM)
        self.datagrams.bind(("127.0.0.1", port))
        # The other half of each TCP connection, and the sender for which each UDP socket stands.
        self.halves, self.senders = {}, {}
        self.is_ended = False
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def sockets(self):
        return [self.listener, self.datagrams, *self.halves, *self.senders]

    def run(self):
        while not self.is_ended:
            for ready in select.select(self.sockets(), [], [], 0.05)[0][:1]:
                with contextlib.suppress(OSError):
                    self.carry(ready)
        for one in self.sockets():
            one.close()

    def carry(self, ready):
        if ready is self.listener:
            near, _ = ready.accept()
            far = socket.create_connection(self.target)
            self.halves |= {near: far, far: near}
        elif ready is self.datagrams:
            data, sender = ready.recvfrom(1 << 16)
            if sender not in self.senders.values():
                self.senders[socket.socket(type=socket.SOCK_DGRAM)] = sender
            next(far for far, known in self.senders.items() if known == sender).sendto(data, self.target)
        elif ready in self.senders:
            self.datagrams.sendto(ready.recv(1 << 16), self.senders[ready])
        elif data := ready.recv(1 << 16):
            self.halves[ready].sendall(data)
        else:
            self.halves.pop(self.halves.pop(ready)).close()

    def end(self):
        self.is_ended = True
        self.thread.join()


@pytest.fixture
def cut_off(make_cluster):
    """Makes a cluster whose third node is paused, and whose proxy has ended."""
    proxies = []

    def make(settings):
        cluster = make_cluster(settings=settings, start=False)
        third = cluster.node(3)
        third.cluster_host = "127.0.0.2"
        proxies.append(proxy := Proxy(third.cluster_port))
        cluster.start_all()
        cluster.create("t")
        produce_to_each_partition(cluster)
        cluster.wait("both others watch it", lambda: len(proxy.halves) == 4)
        third.signal(signal.SIGSTOP)
        # A message that is still on its way would show that the broker lives.
        time.sleep(0.5)
        proxy.end()
        return cluster

    yield make
    for proxy in proxies:
        proxy.end()


def test_a_broker_is_not_fenced_within_its_lease_when_its_proxy_ends(cut_off):
    cluster = cut_off({"broker.session.timeout.ms": 60_000})
    time.sleep(3)
    assert not any("fencing" in node.log_text() for node in cluster.nodes)


def test_a_refused_connection_gives_no_nodes_place_away(cut_off):
    cluster = cut_off({})
    cluster.wait("it is fenced", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
    double = second(cluster, 3)
    double.launch()
    cluster.wait("it is told", lambda: "may still run" in double.log_text())
    assert not any("admitted a node" in node.log_text().partition("fencing")[2] for node in cluster.nodes)


def test_an_emptied_node_that_answers_at_its_address_joins_although_nobody_saw_it_die(make_cluster):
    cluster = make_cluster()
    cluster.create("t")
    produce_to_each_partition(cluster)
    for node in cluster.nodes:
        node.signal(signal.SIGSTOP)
    for node in cluster.nodes:
        node.kill()
        node.is_paused = False
    shutil.rmtree(cluster.node(3).folder)
    cluster.start_all()
    cluster.wait_in_sync("t")
