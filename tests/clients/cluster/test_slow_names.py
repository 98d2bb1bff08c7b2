"""Nodes that know each other by names, while lookups are slow, fail, or give addresses that do not work."""

import signal
import subprocess

from cluster import Load, Node, free_ports, produce_to_each_partition, waiting_node
from commands import millrace

SLOW_LOOKUPS = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    fputs("delaying a lookup; ", stderr);
    usleep(2500000);
    return real("127.0.0.1", service, hints, found);
}
"""
# No node listens on the first address.
UNRELIABLE_LOOKUPS = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (access(getenv("FAILS_IF"), F_OK) == 0) {
        fputs("failing a lookup; ", stderr);
        return EAI_AGAIN;
    }
    return real("127.0.0.2", service, hints, found) ?: real("127.0.0.1", service, hints, &(*found)->ai_next);
}
"""
MOVING_NAME = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    int has_moved = strcmp(name, "localhost") == 0 && access(getenv("MOVED_IF"), F_OK) == 0;
    return real(has_moved ? "127.0.0.2" : "127.0.0.1", service, hints, found);
}
"""


def build(library, source):
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, "-x", "c", "-", "-ldl"], input=source, text=True, check=True)
    return library


def test_a_cluster_forms_and_replicates_with_slow_lookups(disk_path, make_cluster):
    library = build(disk_path / "slow.so", SLOW_LOOKUPS)
    cluster = make_cluster(cores=2, start=False)
    for node in cluster.nodes:
        node.peers = node.peers.replace("127.0.0.1", "localhost")
        node.environment = {"LD_PRELOAD": str(library)}
    cluster.start_all()
    cluster.create("t")
    produce_to_each_partition(cluster)
    cluster.wait_in_sync("t")
    assert all("delaying a lookup" in node.log_text() for node in cluster.nodes)


def test_nodes_try_all_addresses_of_a_name_and_keep_them_while_lookups_fail(disk_path, make_cluster):
    library = build(disk_path / "unreliable.so", UNRELIABLE_LOOKUPS)
    cluster = make_cluster(cores=2, start=False)
    for node in cluster.nodes:
        node.peers = node.peers.replace("127.0.0.1", "localhost")
        node.environment = {"LD_PRELOAD": str(library), "FAILS_IF": str(disk_path / f"fails-{node.number}")}
    cluster.start_all()
    cluster.create("t")
    produce_to_each_partition(cluster)

    for number in (1, 2):
        (disk_path / f"fails-{number}").touch()
    cluster.node(3).kill()
    cluster.wait_in_sync("t", 2)
    cluster.node(3).launch().wait_ready()
    cluster.wait_in_sync("t")
    produce_to_each_partition(cluster)
    assert "failing a lookup" in cluster.node(1).log_text()


def test_a_name_that_moves_to_an_empty_node_costs_no_acknowledged_record(disk_path, make_cluster):
    """The closed port of the newcomer passes for that of the old process, which is only paused."""
    moved = disk_path / "moved"
    environment = {"LD_PRELOAD": str(build(disk_path / "moving.so", MOVING_NAME)), "MOVED_IF": str(moved)}
    cluster = make_cluster(start=False)
    for node in cluster.nodes:
        node.peers = node.peers.replace("3@127.0.0.1", "3@localhost")
        node.environment = environment
    cluster.start_all()
    old = cluster.node(3)
    newcomer = Node(3, cluster.dir / "newcomer", free_ports(1)[0], old.cluster_port, old.peers, old.settings, 1)
    newcomer.cluster_host = "127.0.0.2"
    newcomer.environment = environment

    def move_the_name():
        old.signal(signal.SIGSTOP)
        cluster.wait("it is fenced", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
        moved.touch()
        newcomer.launch()

    cluster.create("t")
    cluster.create("lone", 1, replicas=1)
    cluster.command("reassign", "lone-0", "--to", 3)
    millrace("produce", "lone", "--bootstrap", cluster.bootstrap, input=b"only copy\n")
    load = Load(cluster, "t")
    cluster.wait("it is written to", lambda: len(load.acked) > 100)
    move_the_name()
    cluster.nodes.append(newcomer)
    cluster.wait("it is refused", lambda: "the only in-sync replica of 1 partitions" in newcomer.log_text())
    newcomer.kill()
    cluster.nodes.remove(newcomer)
    moved.unlink()
    old.signal(signal.SIGCONT)
    cluster.wait_in_sync("t")
    assert millrace("consume", "lone", "--bootstrap", cluster.bootstrap)[0] == b"only copy\n"

    cluster.command("reassign", "lone-0", "--to", "3,1,2")
    move_the_name()
    cluster.nodes.append(newcomer)
    newcomer.wait_ready()
    old.signal(signal.SIGCONT)
    assert old.process.wait(30) == 1 and (old.folder / "logs").exists()
    cluster.wait_in_sync("t")
    load.finish()
    assert millrace("consume", "lone", "--bootstrap", cluster.bootstrap)[0] == b"only copy\n"


def test_a_node_that_does_not_respond_is_reported_with_the_protocol_that_it_needs(tmp_path):
    with waiting_node(tmp_path) as (process, _):
        line = next(line for line in process.stderr if "does not answer" in line)
    assert "UDP" in line and "MTU" in line
