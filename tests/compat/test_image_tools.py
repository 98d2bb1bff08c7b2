"""The image's stand-ins for Kafka's tools, as health checks and init containers call them, and beside Kafka's own."""

import os
import re
import shlex
import signal
import subprocess
import time

import logins
import pytest
from conftest import BINARY, ROOT, clean_environment, free_port
from kafka_tools import TOOLS, needs_java, run_with_code
from timing import limit, wait

CLASSES = {
    "kafka-topics": TOOLS + "TopicCommand",
    "kafka-configs": "kafka.admin.ConfigCommand",
    "kafka-broker-api-versions": TOOLS + "BrokerApiVersionsCommand",
    "kafka-cluster": TOOLS + "ClusterTool",
}
FOLDERS = ["usr/bin", "opt/kafka/bin", "opt/bitnami/kafka/bin", "kafka/bin"]
# What the JVM of the tests adds to a tool's output.
NOISE = re.compile(r"(?m)^(the tool exits\n|Tools\$Exited: the tool exits\n\n)")


class Image:
    """The links of the image, below a folder."""

    def __init__(self, root):
        self.root = root
        subprocess.run([ROOT / "scripts/container/link-tools.sh", root, BINARY], check=True)
        self.environment = clean_environment() | {"PATH": f"{root}/usr/bin:{os.environ['PATH']}"}

    def start(self, line):
        """As the command of a container."""
        command = [ROOT / "scripts/container/entry-point.sh", *shlex.split(line)]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen(command, env=self.environment, text=True, **pipes)

    def attempt(self, line, stdin=""):
        with self.start(line) as process:
            try:
                out, error = process.communicate(stdin, timeout=90)
            finally:
                process.kill()
        return subprocess.CompletedProcess(line, process.returncode, out, error)

    def __call__(self, line, stdin="", code=0):
        """What a command prints; on standard error if it is expected to fail."""
        done = self.attempt(line, stdin)
        assert done.returncode == code, done
        return done.stderr if code else done.stdout


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    return Image(tmp_path_factory.mktemp("image"))


def comparable(text, broker):
    """Without what differs between two brokers, and with a topic's settings in order."""
    text = text.replace(str(broker.port), "0" * len(str(broker.port)))
    text = re.sub(r"(TopicId:|Cluster ID:) [\w-]{22}\b", r"\1 ID", text)
    return re.sub(r"(?<=\tConfigs: ).*", lambda found: ",".join(sorted(found[0].split(","))), text)


@pytest.fixture
def compare(image, make_broker):
    """Runs a line with our tool and with Kafka's, each on its own broker, and returns the common output."""
    ours, theirs = (make_broker(settings={"group.initial.rebalance.delay.ms": 0}) for _ in range(2))

    def both(line, code=0, stdin="", adjust=lambda text: text, compares_text=True):
        tool, *words = shlex.split(line)
        their_code, printed = run_with_code(CLASSES[tool], *words, "--bootstrap-server", theirs.bootstrap, stdin=stdin)
        done = image.attempt(f"{line} --bootstrap-server {ours.bootstrap}", stdin)
        assert (done.returncode, their_code) == (code, code), (done, printed)
        text = adjust(comparable(done.stdout, ours))
        if compares_text:
            assert text == adjust(comparable(NOISE.sub("", printed), theirs)), line
        return text

    return both


@needs_java
def test_topics_are_managed_as_by_kafkas_tool(compare):
    assert compare("kafka-topics --list") == "\n"
    compare("kafka-topics --describe")
    compare("kafka-topics --create --topic orders --partitions 2 --replication-factor 1 --config retention.ms=60000 --config=cleanup.policy=compact")
    compare("kafka-topics --create -topic raw.a --if-not-exists")
    compare("kafka-topics --create --topic raw.a --if-not-exists --partitions 9")
    compare("kafka-topics --create --topic raw_b --replica-assignment 0,0,0")
    assert "Topic 'orders' already exists." in compare("kafka-topics --create --topic orders", 1, adjust=lambda text: text.replace(
        "topic 'orders' already exists", "Topic 'orders' already exists."))
    compare("kafka-topics --alter --topic raw.a --partitions 5")
    compare("kafka-topics --alter --topic raw_b --partitions 4 --replica-assignment 0,0,0,0")
    assert compare("kafka-topics --describe --topic raw_b").count("Leader: 0") == 4
    assert "retention.ms=60000" in compare("kafka-topics --describe --topic orders")
    for flags in ["", "--topics-with-overrides", "--at-min-isr-partitions", "--under-replicated-partitions", "--exclude-internal"]:
        compare(f"kafka-topics --describe {flags}", adjust=lambda text: sorted(text.splitlines()))
    for pattern in ["raw", "raw.*", "'orders, raw_b'", "'(?!raw).*'"]:
        compare(f"kafka-topics --list --topic {pattern}")
    for action in ["--describe", "--delete", "--alter --partitions 3"]:
        compare(f"kafka-topics {action} --topic absent", 1)
        compare(f"kafka-topics {action} --topic absent --if-exists")
    for wrong in [
        "", "--list --describe", "--create", "--alter --topic orders", "--alter --topic orders --partitions 1",
        "--alter --topic orders --partitions 5 --config retention.ms=1", "--create --topic x --replication-factor 2",
        "--create --topic x --partitions 0", "--create --topic x --config unknown=1", "--create --topic 'a b'",
        "--create --topic x --partitions 1 --replica-assignment 0", "--list --if-not-exists", "--list --unavailable-partitions",
        "--list --topic '('", "--list --unknown",
    ]:
        compare(f"kafka-topics {wrong}", 1, compares_text=False)
    compare("kafka-topics --delete --topic 'raw.*'")
    assert compare("kafka-topics --list") == "orders\n"


@needs_java
def test_settings_are_managed_as_by_kafkas_tool(compare, tmp_path):
    (tmp_path / "more").write_text("segment.ms = 100000000\r\nflush.messages=7\r\n")
    compare("kafka-topics --create --topic t")
    for change in [
        "--entity-type topics --entity-name t --add-config 'cleanup.policy=[compact,delete], retention.ms = 60000'",
        f"--topic t --add-config-file {tmp_path}/more --delete-config retention.ms,flush.ms",
        "--broker 0 --add-config log.retention.ms=100000", "--entity-type brokers --entity-default --add-config log.retention.ms=200000",
        "--group g --add-config share.auto.offset.reset=earliest",
    ]:
        assert "Completed updating" in compare(f"kafka-configs --alter {change}")
    assert "cleanup.policy=compact,delete" in compare("kafka-configs --describe --topic t")
    for entity in [
        "--topic t --all", "--topic absent", "--entity-type topics", "--entity-type brokers", "--broker-defaults", "--broker 7",
        "--entity-type groups", "--group g --all", "--group absent",
    ]:
        compare(f"kafka-configs --describe {entity}")
    for wrong in [
        "--describe", "--describe --entity-type topic", "--describe --topic t --broker 0", "--alter --topic t",
        "--alter --entity-type topics --add-config retention.ms=1", "--alter --topic absent --add-config retention.ms=1",
        "--alter --topic t --add-config cleanup.policy=compact,delete", "--alter --topic t --add-config unknown=1",
    ]:
        compare(f"kafka-configs {wrong}", 1, compares_text=False)


@needs_java
def test_quotas_and_credentials_are_managed_as_by_kafkas_tool(compare):
    for change in [
        "--user u --add-config 'SCRAM-SHA-256=[password=a=b,c],SCRAM-SHA-512=[iterations=8192,password=y]'",
        "--user v --add-config 'SCRAM-SHA-512=[password=x]'", "--user v --delete-config SCRAM-SHA-512",
        "--user u --add-config producer_byte_rate=10485760,consumer_byte_rate=20000000,request_percentage=12.5",
        "--entity-type users --entity-default --entity-type clients --entity-name c --add-config producer_byte_rate=1",
        "--user u --client-defaults --add-config producer_byte_rate=2,consumer_byte_rate=3",
        "--user u --client-defaults --delete-config consumer_byte_rate", "--ip-defaults --add-config connection_creation_rate=1000",
    ]:
        assert "Completed updating" in compare(f"kafka-configs --alter {change}")
    assert "SCRAM-SHA-512=iterations=8192" in compare("kafka-configs --describe --user u")
    for entity in ["--user v", "--entity-type users", "--entity-type users --entity-type clients", "--entity-type ips", "--client c"]:
        compare(f"kafka-configs --describe {entity}", adjust=lambda text: sorted(text.splitlines()))
    for wrong in [
        "--user u --add-config 'SCRAM-SHA-256=[iterations=1,password=x]'", "--user u --add-config 'SCRAM-SHA-256=[x]'",
        "--user u --add-config 'SCRAM-SHA-256=[password=x],producer_byte_rate=1'", "--client c --add-config 'SCRAM-SHA-256=[password=x]'",
        "--user v --delete-config producer_byte_rate", "--user u --add-config producer_byte_rate=fast",
    ]:
        compare(f"kafka-configs --alter {wrong}", 1, compares_text=False)


@needs_java
def test_brokers_are_shown_as_by_kafkas_tools(compare):
    def of_common_versions(text):
        # Each tool has its own newest versions, and Kafka's does not know the APIs from 93 on.
        return re.sub(r",\n\t\w+\(9[3-9]\):[^,\n]*", "", re.sub(r"usable: \d+", "usable", text))

    assert "\tProduce(0): 0 to " in compare("kafka-broker-api-versions", adjust=of_common_versions)
    assert compare("kafka-cluster cluster-id") == "Cluster ID: ID\n"
    assert "unfenced" in compare("kafka-cluster list-endpoints")


def test_every_link_is_a_tool(image, broker):
    names = {link.name for link in (image.root / "usr/bin").iterdir()}
    assert names >= {"cub", *CLASSES, *(f"{name}.sh" for name in CLASSES)}
    for name in names:
        done = image.attempt(f"{name} --help")
        tool = name.removesuffix(".sh")
        if tool in ("cub", *CLASSES):
            assert done.returncode == 0 and f"Usage: {tool} " in done.stdout, done
        else:
            assert done.returncode == 1 and "lacks this tool: use `millrace " in done.stderr, done
            image(f"{BINARY} {re.search('`millrace (.*)`', done.stderr)[1]} --help")
    for folder in FOLDERS:
        assert image(f"{image.root}/{folder}/kafka-cluster.sh cluster-id -b :{broker.port}").startswith("Cluster ID: ")


@pytest.mark.parametrize(("line", "code", "remedy"), [
    ("kafka-topics --list --zookeeper zk:2181", 1, "support --zookeeper. Millrace has no ZooKeeper"),
    ("kafka-topics --list -zookeeper=zk:2181", 1, "use --bootstrap-server"),
    ("kafka-topics --alter --delete-config a", 1, "support --delete-config. Use `kafka-configs"),
    ("kafka-topics --list --lsit", 1, "'--lsit'"),
    ("kafka-configs --describe --entity-type broker-loggers", 1, "logging.level"),
    ("kafka-configs --alter --entity-type brokers --entity-name '' --add-config log.retention.ms=1", 1, "'--entity-name"),
    ("kafka-cluster unregister --id 1", 1, "support unregister. Use `millrace cluster remove-node`"),
    ("cub kafka-ready -z zk:2181 1 20", 2, "support -z. Millrace has no ZooKeeper"),
    ("cub sr-ready registry 8081 20", 2, "nc -z"),
])
def test_what_is_unsupported_is_refused_by_name(image, line, code, remedy):
    assert remedy in image(line, code=code)


CHECKS = [
    "kafka-topics --list --bootstrap-server {}", "kafka-broker-api-versions --bootstrap-server {}",
    "kafka-cluster cluster-id --bootstrap-server {}", "cub kafka-ready -b {} 1 2",
]


def test_checks_fail_soon_if_the_broker_is_down_or_hangs(image, make_broker):
    hanging = make_broker()
    hanging.process.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    running = [image.start(check.format(address)) for check in CHECKS for address in (f"127.0.0.1:{free_port()}", hanging.bootstrap)]
    for process in running:
        out, error = process.communicate(timeout=60)
        assert process.returncode == 1 and out == "" and re.search("cannot be reached|does not answer", error), (out, error)
    assert time.monotonic() - began < limit(9)


def test_an_init_container_waits_for_the_broker(image, make_broker):
    broker = make_broker()
    broker.kill()
    waiting = [
        image.start(f"kafka-topics --create --topic early --bootstrap-server {broker.bootstrap}"),
        image.start(f"cub kafka-ready 1 60 -b {broker.bootstrap}"),
    ]
    for process in waiting:
        assert "trying again" in process.stderr.readline()
    broker.start()
    assert [(process.communicate(timeout=60)[0], process.returncode) for process in waiting] == [("Created topic early.\n", 0), ("", 0)]


def test_a_lost_node_is_shown_and_not_counted(image, make_cluster):
    cluster = make_cluster()
    first = f"127.0.0.1:{cluster.node(1).port}"
    topics = f"kafka-topics --bootstrap-server {first}"
    image(f"cub kafka-ready -b {first} 3 30")
    image(f"{topics} --create --topic pair --replica-assignment 1:2,1:3 --config min.insync.replicas=2")
    image(f"{topics} --create --topic single --replica-assignment 3")
    assert image(f"kafka-broker-api-versions --bootstrap-server {first}").count(") -> (\n") == 3

    def shown(flag):
        return re.findall(r"Topic: (pair|single)\tPartition: (\d)\tLeader: (\w+)", image(f"{topics} --describe {flag}"))

    assert shown("--under-replicated-partitions") == shown("--unavailable-partitions") == []
    cluster.node(3).kill()
    wait("it is missed", lambda: shown("--under-min-isr-partitions") == [("pair", "1", "1"), ("single", "0", "none")], 40)
    assert shown("--unavailable-partitions") == [("single", "0", "none")]
    assert ("pair", "1", "1") in shown("--under-replicated-partitions")
    assert "only 2 of 3 expected brokers are up" in image(f"cub kafka-ready -b {first} 3 1", code=1)
    assert re.search(r"(?m)^3 .* fenced ", image(f"kafka-cluster list-endpoints --include-fenced-brokers -b {first}"))
    single = image(f"{topics} --describe --topic single")
    topic_id = re.search(r"TopicId: (\S+)", single)[1]
    assert image(f"{topics} --describe --topic-id {topic_id}") == single


def test_checks_log_in_with_a_client_file(image, make_broker, tmp_path):
    broker = logins.start(make_broker, "SASL_PLAINTEXT")
    file = tmp_path / "client.properties"

    def log_in_as(user, password):
        file.write_text(
            "\ufeffsecurity.protocol=SASL_PLAINTEXT\r\nsasl.mechanism=SCRAM-SHA-256\r\nsasl.jaas.config=org.apache.kafka.common.security."
            f'scram.ScramLoginModule required username="{user}" password="{password}";\r\n')

    log_in_as("admin", "admin:secret")
    image(f"kafka-configs --bootstrap-server {broker.bootstrap} --command-config {file} --alter --user app --add-config 'SCRAM-SHA-256=[password=a=b,c]'")
    for password, code in [("a=b,c", 0), ("wrong", 1)]:
        log_in_as("app", password)
        for check in CHECKS:
            flag = "--config" if check.startswith(("cub", "kafka-cluster")) else "--command-config"
            image(f"{check.format(broker.bootstrap)} {flag} {file}", code=code)
    image(CHECKS[1].format(broker.bootstrap), code=1)
