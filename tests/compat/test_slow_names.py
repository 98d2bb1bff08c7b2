"""Nodes that know each other by names, while a lookup takes longer than an attempt to connect."""

import subprocess

from cluster import produce_to_each_partition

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


def test_a_cluster_forms_and_replicates_with_slow_lookups(make_cluster, disk_path):
    library = disk_path / "slow.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, "-x", "c", "-", "-ldl"], input=SLOW_LOOKUPS, text=True, check=True)
    cluster = make_cluster(cores=2, start=False)
    for node in cluster.nodes:
        node.peers = node.peers.replace("127.0.0.1", "localhost")
        node.environment = {"LD_PRELOAD": str(library)}
    cluster.start_all()
    cluster.create("t")
    produce_to_each_partition(cluster)
    cluster.wait_in_sync("t")
    assert all("delaying a lookup" in node.log_text() for node in cluster.nodes)
