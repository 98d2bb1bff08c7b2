"""Clusters of nodes on this machine, a load of producers and consumers, and a check of what these
saw."""

import collections
import contextlib
import pathlib
import selectors
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BINARY, clean_environment, free_port, show_warnings, suspend
from kafka import KafkaAdminClient
from kafka import TopicPartition as KafkaPythonPartition
from kafka_tools import TOOLS, run
from needs import has, need_runtime_of
from timing import wait

PARTITIONS = 6
# Errors that tell a consumer that its position does not exist: the log was truncated, or ends
# before it.
RESETS = (KafkaError._LOG_TRUNCATION, KafkaError._AUTO_OFFSET_RESET, KafkaError.OFFSET_OUT_OF_RANGE)
KEYS = 24
# A loaded machine stalls any node now and then, so no node moves for a stall of less than seconds. The
# simulation tests the default timeouts.
PATIENCE = {
    "broker.failover.timeout.ms": 600_000,
    "replica.straggler.time.min.ms": 3_600_000,
    "broker.slow.disk.timeout.ms": 3_600_000,
}


def free_ports(count):
    return [free_port() for _ in range(count)]


class Node:
    def __init__(self, number, folder, kafka_port, cluster_port, peers, settings, cores):
        self.cores = cores
        self.cluster_host = "127.0.0.1"
        self.memory = "256MiB"
        self.number, self.folder, self.port, self.cluster_port = number, folder, kafka_port, cluster_port
        self.peers, self.settings = peers, settings
        self.process = None
        self.is_paused = False
        self.environment = {}
        self.binary = BINARY
        self.log = open(folder.with_suffix(".log"), "a+")

    def launch(self, *extra):
        need_runtime_of(self.settings)
        command = [str(self.binary), "serve", "--data-dir", str(self.folder), "--node-id", str(self.number)]
        command += ["--kafka-listen", f"127.0.0.1:{self.port}", "--cores", str(self.cores), "--memory", self.memory]
        command += ["--cluster-listen", f"{self.cluster_host}:{self.cluster_port}", "--peers", self.peers]
        for name, value in (PATIENCE | self.settings).items():
            command += ["--set", f"{name}={value}"]
        self.process = subprocess.Popen(
            command + list(extra),
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
            env={**clean_environment(), **self.environment},
            restore_signals=False,
        )
        return self

    def wait_ready(self):
        with selectors.DefaultSelector() as output:
            output.register(self.process.stdout, selectors.EVENT_READ)
            assert output.select(120) and "ready" in self.process.stdout.readline(), self.log_text()
        return self

    def kill(self):
        self.process.kill()
        self.process.wait(30)

    def signal(self, number):
        self.is_paused = number == signal.SIGSTOP
        if self.is_paused:
            suspend(self.process)
        else:
            self.process.send_signal(number)

    def log_text(self):
        return pathlib.Path(self.log.name).read_text()


class Cluster:
    def __init__(self, count=3, settings=None, cores=1, racks=False, start=True):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="millrace-cluster-"))
        self.loads, self.clients = [], []
        ports = free_ports(2 * count)
        kafka, cluster = ports[:count], ports[count:]
        self.peers = ",".join(f"{n + 1}@127.0.0.1:{port}" for n, port in enumerate(cluster))
        settings = {"default.replication.factor": 3, "min.insync.replicas": 2, **(settings or {})}
        settings = {name: value for name, value in settings.items() if value is not None}
        settings.setdefault("group.initial.rebalance.delay.ms", 0)
        self.nodes = [
            Node(n + 1, self.dir / str(n + 1), kafka[n], cluster[n], self.peers, settings, cores) for n in range(count)
        ]
        if racks:
            for node in self.nodes:
                node.settings = {**settings, "broker.rack": f"rack-{node.number}"}
        if start:
            self.start_all()

    def add_node(self):
        """Starts one more node, which joins the cluster, and makes it a voter."""
        kafka_port, cluster_port = free_ports(2)
        number = len(self.nodes) + 1
        peers = f"{self.peers},{number}@127.0.0.1:{cluster_port}"
        first = self.nodes[0]
        node = Node(number, self.dir / str(number), kafka_port, cluster_port, peers, first.settings, first.cores)
        self.nodes.append(node)
        node.launch().wait_ready()
        self.command("add-node", number)
        return node

    def command(self, *arguments):
        """Runs `millrace cluster …`."""
        live = ",".join(f"127.0.0.1:{n.port}" for n in self.nodes if n.process.poll() is None)
        done = subprocess.run(
            [BINARY, "cluster", *map(str, arguments), "--bootstrap", live], capture_output=True, text=True, timeout=60
        )
        # The exit code of `status` also says whether a node is down.
        expected = (0, 3) if arguments[0] == "status" else (0,)
        assert done.returncode in expected, done.stderr + self.logs()
        return done.stdout

    def start_all(self):
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_ready()

    @property
    def bootstrap(self):
        return ",".join(f"127.0.0.1:{n.port}" for n in self.nodes)

    def node(self, number):
        return self.nodes[number - 1]

    def admin(self):
        # A client that begins with a paused node waits until it gives up.
        awake = ",".join(f"127.0.0.1:{n.port}" for n in self.nodes if not n.is_paused)
        # `none`: otherwise librdkafka may return to the bootstrap addresses and lose a request that
        # is in flight.
        conf = {"topic.metadata.refresh.interval.ms": 500, "metadata.recovery.strategy": "none"}
        return AdminClient({"bootstrap.servers": awake or self.bootstrap, **conf})

    def create(self, topic, partitions=PARTITIONS, replicas=3, **config):
        admin = self.admin()
        admin.create_topics([NewTopic(topic, partitions, replicas, config=config)])[topic].result(20)

    def partitions(self, topic):
        return self.admin().list_topics(topic, timeout=20).topics[topic].partitions

    def reassign(self, topic, replicas):
        """Moves partitions to the nodes that `replicas` has for them, the preferred leader first."""
        admin = KafkaAdminClient(bootstrap_servers=self.bootstrap.split(","))
        wanted = {KafkaPythonPartition(topic, partition): nodes for partition, nodes in replicas.items()}
        answers = admin.alter_partition_reassignments(wanted)
        admin.close()
        assert answers == dict.fromkeys(wanted), answers

    def wait(self, what, holds, timeout=20):
        until = time.monotonic() + timeout
        while not holds():
            assert time.monotonic() < until, f"{what}: not within {timeout} s\n" + self.logs()
            time.sleep(0.1)

    def wait_in_sync(self, topic, count=3):
        self.wait(f"all of {topic} in sync", lambda: all(len(p.isrs) == count for p in self.partitions(topic).values()))

    def logs(self):
        return "\n".join(f"== node {n.number}\n" + n.log_text()[-3000:] for n in self.nodes)

    def stop_loads(self):
        """Ends the loads of a test that failed: they would take the CPU of those that follow."""
        for load in self.loads:
            load.stop_event.set()

    def cleanup(self):
        self.stop_loads()
        for client in self.clients:
            client.close()
        for node in self.nodes:
            if node.process and node.process.poll() is None:
                node.signal(signal.SIGCONT)
                node.kill()
        texts = [n.log_text() for n in self.nodes]
        for text in texts:
            show_warnings(text)
        shutil.rmtree(self.dir, ignore_errors=True)
        assert not any("panicked" in t for t in texts), "\n".join(texts)


class Load:
    """Idempotent producers that write rising numbers under keys of their own, each `pause` seconds
    after the one before, and a consumer that reads meanwhile."""

    def __init__(self, cluster, topic, producers=2, pause=0.03, digits=0, linger_ms=0):
        self.cluster, self.topic, self.pause, self.digits = cluster, topic, pause, digits
        self.linger_ms = linger_ms
        self.acked, self.unplaced, self.seen, self.errors = {}, [], {}, []
        self.stop_event = threading.Event()
        cluster.loads.append(self)
        self.longest_gap, self.last_ack = 0.0, time.monotonic()
        share = KEYS // producers
        self.threads = [
            threading.Thread(target=self.produce, args=(range(n * share, (n + 1) * share),), daemon=True) for n in range(producers)
        ]
        self.threads.append(threading.Thread(target=self.read, daemon=True))
        for thread in self.threads:
            thread.start()

    def produce(self, keys):
        producer = Producer(
            {
                "bootstrap.servers": self.cluster.bootstrap,
                "enable.idempotence": True,
                "linger.ms": self.linger_ms,
                "message.timeout.ms": 60_000,
                "topic.metadata.refresh.interval.ms": 1_000,
                "retry.backoff.ms": 20,
                "reconnect.backoff.ms": 20,
                "reconnect.backoff.max.ms": 200,
            }
        )

        def done(error, message):
            if error:
                self.errors.append(str(error))
                return
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - self.last_ack)
            self.last_ack = now
            value = (message.key(), message.value())
            if message.offset() is None:
                # A retried batch that had been appended before: librdkafka does not know its
                # offset.
                self.unplaced.append((message.partition(), *value))
                return
            place = (message.partition(), message.offset())
            if self.acked.setdefault(place, value) != value:
                self.errors.append(f"{place} was acknowledged as {self.acked[place]} and as {value}")

        number = 0
        while not self.stop_event.is_set():
            for key in keys:
                producer.produce(self.topic, str(number).zfill(self.digits).encode(), str(key).encode(), on_delivery=done)
            number += 1
            until = time.monotonic() + self.pause
            # `poll` returns as soon as it has served something.
            while (left := until - time.monotonic()) > 0:
                producer.poll(left)
        if producer.flush(60):
            self.errors.append("records were neither acknowledged nor refused")

    def read(self):
        consumer = Consumer(
            {
                "bootstrap.servers": self.cluster.bootstrap,
                "group.id": "reader-" + self.topic,
                "enable.auto.commit": False,
                "auto.offset.reset": "error",
                "reconnect.backoff.max.ms": 200,
                # Otherwise every record is an answer of its own, which takes a third of a core.
                "fetch.min.bytes": 100_000,
                "fetch.wait.max.ms": 50,
                # Learns of a new leader epoch soon, and checks for truncation (KIP-320).
                "topic.metadata.refresh.interval.ms": 1_000,
            }
        )
        consumer.assign([TopicPartition(self.topic, p, 0) for p in range(PARTITIONS)])
        positions = collections.Counter()
        while not self.stop_event.is_set():
            for message in consumer.consume(500, 0.1):
                partition = message.partition()
                if not message.error():
                    self.note(message)
                    if message.offset() != positions[partition]:
                        self.errors.append(f"partition {partition}: {message.offset()} was read after {positions[partition] - 1}")
                    positions[partition] = message.offset() + 1
                elif message.error().code() in RESETS:
                    self.errors.append(f"partition {partition} at {positions[partition]}: {message.error()}")
        consumer.close()

    def note(self, message):
        place, value = (message.partition(), message.offset()), (message.key(), message.value())
        if self.seen.setdefault(place, value) != value:
            self.errors.append(f"{place} was read as {self.seen[place]} and as {value}")

    def finish(self):
        self.stop_event.set()
        for thread in self.threads:
            thread.join(90)
        return self.check()

    def check(self):
        """Reads everything back: no acknowledged record is missing, none is duplicated, and each
        key's numbers rise."""
        final = read_all(self.cluster, self.topic)
        assert not self.errors, self.errors[:5]
        missing = {p: v for p, v in self.acked.items() if final.get(p) != v}
        assert not missing, f"{len(missing)} of {len(self.acked)} acknowledged are not there: {list(missing.items())[:5]}"
        there = {(partition, *value) for (partition, _), value in final.items()}
        assert there.issuperset(self.unplaced), [v for v in self.unplaced if v not in there][:5]
        changed = {p: v for p, v in self.seen.items() if final.get(p) != v}
        assert not changed, f"read once and not any more: {list(changed.items())[:5]}"
        places = collections.defaultdict(list)
        for place, value in final.items():
            places[value].append(place)
        twice = {v: [(p, "acknowledged" if p in self.acked else "not") for p in at] for v, at in places.items() if len(at) > 1}
        assert not twice, f"{len(twice)} there twice: {twice}\n{self.cluster.logs()}"
        last = {}
        for place in sorted(final):
            key, number = final[place]
            assert last.get(key, -1) < int(number), f"key {key} is out of order at {place}"
            last[key] = int(number)
        return len(self.acked)


def told_by_each(cluster, topic):
    """Each running node's metadata of a topic, for the message of a failure, which must not become a skip."""
    if not has("kcat"):
        return "kcat would show each node's metadata"
    asked = [["kcat", "-b", address, "-L", "-t", topic] for address in cluster.bootstrap.split(",")]
    return "\n".join(subprocess.run(a, capture_output=True, text=True, timeout=20).stdout for a in asked)


def read_all(cluster, topic):
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.bootstrap,
            "group.id": "all",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
    )
    partitions = range(PARTITIONS)

    def end(partition):
        until = time.monotonic() + 10
        while True:
            try:
                return consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=30)[1]
            except KafkaException as error:
                # The leader has died and the next one is not elected yet.
                assert time.monotonic() < until, f"{error}\n" + told_by_each(cluster, topic) + cluster.logs()
                time.sleep(0.1)

    ends = {p: end(p) for p in partitions}
    consumer.assign([TopicPartition(topic, p, 0) for p in partitions])
    found, until = {}, time.monotonic() + 60
    while any((p, end - 1) not in found for p, end in ends.items() if end) and time.monotonic() < until:
        for message in consumer.consume(1000, 0.5):
            if not message.error():
                found[(message.partition(), message.offset())] = (message.key(), message.value())
    consumer.close()
    for p, end in ends.items():
        missing = sorted(set(range(end)) - {o for q, o in found if q == p})
        assert not missing, f"partition {p} lacks {len(missing)} offsets below {end}: {missing[:3]} to {missing[-1]}"
    return found


def voters(cluster):
    """Node ids by role in the metadata quorum, from Kafka's tool."""
    shown = run(TOOLS + "MetadataQuorumCommand", "--bootstrap-server", cluster.bootstrap, "describe", "--replication")
    roles = [line.split() for line in shown.splitlines()[1:] if line.strip()]
    return {role: sorted(int(r[0]) for r in roles if role in r) for role in ("Leader", "Follower", "Observer")}


def produce_to_each_partition(cluster, count=60):
    failed, waiting = [], collections.Counter()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "acks": "all"})

    def done(error, message):
        waiting[message.partition()] -= 1
        if error:
            failed.append(str(error))

    for number in range(count):
        waiting[number % 6] += 1
        producer.produce("t", str(number), partition=number % 6, on_delivery=done)
    assert producer.flush(20) == 0 and not failed, f"{failed}, waiting by partition: {+waiting}\n{told_by_each(cluster, 't')}{cluster.logs()}"


@contextlib.contextmanager
def waiting_node(folder, *settings):
    """A node whose peers never start, and its port for HTTP."""
    kafka, *peers = free_ports(4)
    admin = free_port()
    nodes = ",".join(f"{n}@127.0.0.1:{port}" for n, port in enumerate(peers, 1))
    process = subprocess.Popen(
        [BINARY, "serve", "--data-dir", folder, "--kafka-listen", f"127.0.0.1:{kafka}", "--node-id", "1",
         "--cluster-listen", f"127.0.0.1:{peers[0]}", "--peers", nodes, "--memory", "256MiB", "--cores", "2",
         "--admin-listen", f"127.0.0.1:{admin}", *(part for setting in settings for part in ("--set", setting))],
        stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=clean_environment(),
    )

    def answers():
        assert process.poll() is None, process.stderr.read()
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", admin)):
            return True

    try:
        wait("it answers HTTP", answers)
        yield process, admin
    finally:
        process.kill()
        process.wait()


def second(cluster, number):
    """A node with the same id, another folder and other ports."""
    first = cluster.node(number)
    kafka_port, cluster_port = free_ports(2)
    peers = first.peers.replace(f"{number}@127.0.0.1:{first.cluster_port}", f"{number}@127.0.0.1:{cluster_port}")
    double = Node(number, cluster.dir / f"second-{number}", kafka_port, cluster_port, peers, first.settings, 1)
    cluster.nodes.append(double)
    return double
