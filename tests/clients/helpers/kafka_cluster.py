"""Apache Kafka as the source of mirrors, in the version of java/broker/pom.xml."""

import contextlib
import pathlib
import shutil
import subprocess
import tempfile
import uuid

from conftest import free_port
from confluent_kafka.admin import AdminClient, NewTopic
from kafka_tools import JAVA_OPTIONS, LIB
from logins import AUTHORIZER
from timing import limit, wait
from transaction_requests import OK, Client

LOGGING = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info"]
JAVA = [*JAVA_OPTIONS, *LOGGING, "-XX:-UsePerfData", "-cp", f"{LIB}/broker/*"]
# Clients without a login may do everything.
ACLS = {"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS"}


class KafkaNode:
    """A broker and controller. Clients that log in with SCRAM-SHA-256 use `sasl_port`."""

    def __init__(self, number, folder):
        self.number, self.folder, self.process = number, folder, None
        self.port, self.sasl_port, self.controller_port = free_port(), free_port(), free_port()
        self.properties, self.log = folder.with_suffix(".properties"), folder.with_suffix(".log")

    def format(self, cluster_id, settings):
        ports = {"PLAINTEXT": self.port, "SASL_PLAINTEXT": self.sasl_port, "CONTROLLER": self.controller_port}
        listeners = ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())
        settings = {"node.id": self.number, "log.dirs": self.folder, "listeners": listeners, **settings}
        self.properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        command = [*JAVA, "kafka.tools.StorageTool", "format", "-t", cluster_id, "-c", self.properties]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=limit(60))
        assert done.returncode == 0, done.stdout + done.stderr

    def launch(self):
        with open(self.log, "w") as log:
            self.process = subprocess.Popen([*JAVA, "kafka.Kafka", self.properties], stdout=log, stderr=log)
        return self

    def wait_ready(self):
        def has_started():
            assert self.process.poll() is None, self.log.read_text()[-3000:]
            return "Kafka Server started" in self.log.read_text()

        wait(f"Kafka's node {self.number} starts", has_started, limit(120))

    def kill(self):
        self.process.kill()
        self.process.wait(30)


class KafkaCluster:
    """Runs while it is entered."""

    def __init__(self, count=1, settings=None):
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="millrace-kafka-"))
        self.nodes = [KafkaNode(n + 1, self.dir / str(n + 1)) for n in range(count)]
        self.bootstrap = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)
        self.sasl_bootstrap = ",".join(f"127.0.0.1:{node.sasl_port}" for node in self.nodes)
        self.id = uuid.uuid4().hex[:21] + "A"
        self.settings = {
            "process.roles": "broker,controller",
            "controller.quorum.voters": ",".join(f"{n.number}@127.0.0.1:{n.controller_port}" for n in self.nodes),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config":
                "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "default.replication.factor": count,
            "min.insync.replicas": min(count, 2),
            "offsets.topic.replication.factor": count,
            "offsets.topic.num.partitions": count,
            "transaction.state.log.replication.factor": count,
            "transaction.state.log.min.isr": min(count, 2),
            "transaction.state.log.num.partitions": count,
            "group.initial.rebalance.delay.ms": 0,
            # The default is half of the heap.
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            **(settings or {}),
        }

    def __enter__(self):
        try:
            for node in self.nodes:
                node.format(self.id, self.settings)
            for node in self.nodes:
                node.launch()
            for node in self.nodes:
                node.wait_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            if node.process:
                node.kill()
        shutil.rmtree(self.dir)

    def node(self, number):
        return self.nodes[number - 1]

    def admin(self):
        running = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes if node.process.poll() is None)
        return AdminClient({"bootstrap.servers": running, "log_level": 0})

    def create(self, topic, partitions=1, **config):
        admin = self.admin()
        admin.create_topics([NewTopic(topic, partitions, config=config)])[topic].result(60)
        with contextlib.closing(Client(self.bootstrap)) as client:
            wait(f"{topic} is served", lambda: all(client.fetch(topic, p) == OK for p in range(partitions)))
