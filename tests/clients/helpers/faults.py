"""Faults for a cluster while programs use it, and the programs' processes."""

import random
import subprocess
import time

from conftest import SOAK
from cores import CORES, Cores
from programs import EXAMPLES
from transaction_requests import Client

ROUNDS = max(SOAK, 1)
INTERNAL = ("__transaction_state", "__consumer_offsets")
# Few partitions, so that the faults reach all coordinators.
INTERNAL_PARTITIONS = 3


def sizes(in_ci):
    """The numbers of nodes for a test that is too long to run on both in CI."""
    return [1, 3] if SOAK else [in_ci]


def start_cluster(make_cluster, nodes, settings=None):
    return make_cluster(count=nodes, cores=CORES, settings={
        "default.replication.factor": nodes,
        "min.insync.replicas": min(nodes, 2),
        "transaction.state.log.num.partitions": INTERNAL_PARTITIONS,
        "offsets.topic.num.partitions": INTERNAL_PARTITIONS,
        "group.min.session.timeout.ms": 1_000,
        **(settings or {}),
    })


class Faults:
    def __init__(self, cluster):
        seed = random.randrange(1 << 32)
        print("seed", seed)
        self.cluster, self.rng, self.client = cluster, random.Random(seed), Client(cluster.bootstrap)
        cluster.clients.append(self.client)

    def wait_in_sync(self):
        def in_sync():
            topics = self.cluster.admin().list_topics(timeout=20).topics.values()
            return all(p.leader > 0 and len(p.isrs) == len(p.replicas) for t in topics for p in t.partitions.values())

        self.cluster.wait("all replicas in sync", in_sync, 90)

    def kill(self, node=None):
        """Kills a node, and starts it again after others have taken over."""
        node = node or self.rng.choice(self.cluster.nodes)
        print("killing node", node.number)
        node.kill()
        if len(self.cluster.nodes) > 1:
            def has_left():
                topics = self.cluster.admin().list_topics(timeout=20).topics.values()
                return all(p.leader != node.number for t in topics for p in t.partitions.values())

            self.cluster.wait(f"node {node.number} leads nothing", has_left, 60)
        node.launch().wait_ready()
        self.wait_in_sync()

    def kill_coordinator(self, transactional_id):
        self.cluster.wait("a coordinator", lambda: self.client.coordinator(transactional_id)[0] == "NONE")
        self.kill(self.cluster.node(self.client.response.node_id))

    def transfer_cores(self, *topics):
        """Moves every replica of the topics to the other core of its node."""
        print("transferring", topics)
        for node in self.cluster.nodes:
            cores = Cores(self.cluster, node)
            for topic in topics:
                if placed := cores.placed(topic)[0]:
                    cores.move_and_wait(topic, {partition: (core + 1) % CORES for partition, core in placed.items()})

    def reassign(self, *topics):
        """Takes each partition away from its leader, which then gets a new copy."""
        print("reassigning", topics)
        nodes = [node.number for node in self.cluster.nodes]
        leaders = {topic: {n: p.leader for n, p in self.cluster.partitions(topic).items()} for topic in topics}

        def wait(holds):
            self.cluster.wait("the reassignment", lambda: all(
                holds(topic, leaders[topic][n], p) for topic in topics for n, p in self.cluster.partitions(topic).items()
            ), 90)

        for topic, led in leaders.items():
            self.cluster.reassign(topic, {n: [node for node in nodes if node != leader] for n, leader in led.items()})
        # The brokers give an internal topic its replicas back by themselves.
        wait(lambda topic, old, p: p.leader not in (old, -1) and (topic in INTERNAL or old not in p.replicas))
        for topic, led in leaders.items():
            self.cluster.reassign(topic, {n: [*(node for node in nodes if node != leader), leader] for n, leader in led.items()})
        wait(lambda topic, old, p: sorted(p.isrs) == nodes)


class Program:
    """A process that a test kills and starts again. All its runs print to one file."""

    def __init__(self, cluster, name, *command):
        self.cluster, self.command, self.path = cluster, list(map(str, command)), cluster.dir / f"{name}.out"
        cluster.clients.append(self)
        self.start()

    def start(self, *more):
        with open(self.path, "a") as output:
            command = [*self.command, *map(str, more)]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output)

    def close(self):
        self.process.kill()
        self.process.wait(30)
        self.process.stdin.close()

    def printed(self):
        return self.path.read_text(errors="replace")

    def context(self):
        return f"== {self.path.stem}\n{self.printed()[-6000:]}\n{self.cluster.logs()}"

    def wait(self, what, holds, timeout=120):
        """Waits for something while the program runs."""
        until = time.monotonic() + timeout
        while not holds():
            assert self.process.poll() is None or holds(), f"{what}: the program has ended\n{self.context()}"
            assert time.monotonic() < until, f"{what}: not within {timeout} s\n{self.context()}"
            time.sleep(0.1)

    def finish(self, timeout=120):
        """Waits for a successful end, and returns what the program has printed."""
        self.process.stdin.close()
        self.wait("its end", lambda: self.process.poll() is not None, timeout)
        assert self.process.returncode == 0, self.context()
        return self.printed()


def example(cluster, name, *arguments):
    """Starts a program of examples/, for a test with the marker `runs("examples")`."""
    return Program(cluster, name, "env", f"BOOTSTRAP={cluster.bootstrap}", EXAMPLES / name, *arguments)
