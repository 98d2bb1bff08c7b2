"""The image's stand-ins for Kafka's tools, as health checks and init containers call them, and beside Kafka's own."""

import os
import re
import shlex
import subprocess
import time

import logins
import pytest
from conftest import BINARY, ROOT, clean_environment, free_port, suspend
from kafka_tools import TOOLS, needs_java, run_with_code
from timing import limit, wait

CLASSES = {
    "kafka-topics": TOOLS + "TopicCommand",
    "kafka-configs": TOOLS + "ConfigCommand",
    "kafka-console-producer": TOOLS + "ConsoleProducer",
    "kafka-console-consumer": TOOLS + "consumer.ConsoleConsumer",
    "kafka-broker-api-versions": TOOLS + "BrokerApiVersionsCommand",
    "kafka-cluster": TOOLS + "ClusterTool",
}
FOLDERS = ["usr/bin", "opt/kafka/bin", "opt/bitnami/kafka/bin", "kafka/bin"]
# What the JVM of the tests adds to a tool's output, and what Kafka's console tools say beside the records.
NOISE = re.compile(
    r"(?m)^(the tool exits|Tools\$Exited: the tool exits\n|.* is deprecated and will be .*|The consumer rebalance protocol .*)\n"
    r"|Processed a total of \d+ messages\n")


class Image:
    """The links of the image, below a folder."""

    def __init__(self, root):
        self.root = root
        recipe = (ROOT / "scripts/container/Containerfile").read_text().replace("\\\n", "")
        names = re.search(r"(?m)^RUN \S+/link-tools.sh / \S+ (.*)", recipe)[1].split()
        subprocess.run([ROOT / "scripts/container/link-tools.sh", root, BINARY, *names], check=True)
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
def test_records_are_written_and_printed_as_by_kafkas_tools(compare, tmp_path):
    def without_times(text):
        return re.sub(r"Time:\d{13}", "Time", text)

    (tmp_path / "reader").write_text("parse.key=true\nkey.separator=::\n")
    compare("kafka-topics --create --topic t --partitions 1")
    produce = "kafka-console-producer -topic t"
    compare(produce, stdin="plain\r\n\ngröße\tlast")
    compare(f"{produce} --sync --compression-codec --reader-config {tmp_path}/reader", stdin="k::v::w\n::\n")
    compare(f"{produce} --property parse.key=true --property parse.headers=true --property null.marker=NULL --producer-property acks=all",
            stdin="a:1,b:NULL\tk\tNULL\nNULL\tNULL\tv\n")
    compare(f"{produce} --reader-property parse.key=TRUE --reader-property ignore.error=true --compression-codec zstd", stdin="no key\n")
    compare(f"{produce} --property parse.key=true", 1, stdin="no key\n", compares_text=False)
    consume = "kafka-console-consumer --topic t"
    assert compare(f"{consume} --from-beginning --max-messages 8") == "plain\n\ngröße\tlast\nv::w\n\nnull\nv\nno key\n"
    columns = " ".join(f"--property print.{column}=true" for column in ["key", "headers", "offset", "partition", "timestamp"])
    assert "\ta:1,b:null\tk\tnull\n" in compare(f"{consume} --partition 0 --offset earliest --max-messages 8 {columns}", adjust=without_times)
    others = "print.value=false print.key=true print.headers=true key.separator=- line.separator=/ headers.separator=+ null.literal=_"
    compare(f"{consume} --partition 0 --offset 4 --max-messages 3 " + " ".join(f"--formatter-property {it}" for it in others.split()))
    assert compare(f"{consume} --group g --consumer-property auto.offset.reset=earliest --max-messages 1") == "plain\n"
    assert compare(f"{consume} --consumer-property group.id=g --from-beginning --max-messages 2") == "\ngröße\tlast\n"
    assert compare(f"{consume} --timeout-ms 300") == ""

    compare("kafka-topics --create --topic stamped --config message.timestamp.type=LogAppendTime")
    compare("kafka-console-producer --topic stamped", stdin="a\n")
    assert compare("kafka-console-consumer --include 'st.*' --from-beginning --max-messages 1 --property print.timestamp=true",
                   adjust=without_times) == "LogAppendTime\ta\n"
    # The topic is created, and the keys decide the partitions.
    compare("kafka-console-producer --topic new --property parse.key=true", stdin="".join(f"{key}\tv\n" for key in range(9)))
    compare("kafka-console-consumer --topic new --from-beginning --max-messages 9 --property print.key=true --property print.partition=true",
            adjust=lambda text: sorted(text.splitlines()))
    for wrong in [
        "--offset 1", "--partition 0 --group g", "--partition 0 --offset 1 --from-beginning", "--include t",
        "--group g --consumer-property group.id=h", "--from-beginning --consumer-property auto.offset.reset=latest",
    ]:
        compare(f"{consume} {wrong}", 1, compares_text=False)


def test_the_consumer_times_out_only_when_all_is_printed(image, make_broker):
    broker = make_broker(settings={"group.initial.rebalance.delay.ms": 500})
    server = f"--bootstrap-server {broker.bootstrap}"
    lines = [str(number) for number in range(20000)]
    image(f"kafka-console-producer --topic t --broker-list {broker.bootstrap}", stdin="\n".join(lines))
    for flags in ["", "--group g"]:
        done = image.attempt(f"kafka-console-consumer {server} --topic t --from-beginning --timeout-ms 1 {flags}")
        assert (done.returncode, done.stderr) == (0, "Processed a total of 20000 messages\n")
        assert sorted(done.stdout.split(), key=int) == lines

    image(f"kafka-console-producer {server} --topic one", stdin="a\n")
    with image.start(f"kafka-console-consumer {server} --topic one --from-beginning --timeout-ms 2000") as consumer:
        assert consumer.stdout.readline() == "a\n"
        broker.kill()
        assert consumer.wait(60) == 1 and "cannot be reached" in consumer.stderr.read()


def test_the_console_tools_fail_if_records_are_not_written_or_cannot_be_read(image, make_broker):
    broker = make_broker(settings={"auto.create.topics.enable": "false"})
    server = f"--bootstrap-server {broker.bootstrap}"
    assert "topic t does not exist" in image(f"kafka-console-producer {server} --topic t --max-block-ms 100", "a\n", code=1)
    assert "topic t does not exist" in image(f"kafka-console-consumer {server} --topic t --command-property default.api.timeout.ms=0", code=1)
    image(f"kafka-topics {server} --create --topic t --config max.message.bytes=1000")
    assert "line 2 is refused" in image(f"kafka-console-producer {server} --topic t", "a\n" + "b" * 2000, code=1)
    done = image.attempt(f"kafka-console-producer {server} --topic t --property parse.kye=true --producer-property linger.ms=1 stray")
    assert done.returncode == 0 and all(part in done.stderr for part in ['"parse.kye" has no', '"linger.ms" has no', "belong to no flag"])


def test_a_pattern_spares_internal_topics(image, make_broker):
    server = f"--bootstrap-server {make_broker(settings={'group.initial.rebalance.delay.ms': 0}).bootstrap}"
    image(f"kafka-console-producer {server} --topic t", "a\n")
    assert image(f"kafka-console-consumer {server} --include .* --group g --from-beginning --max-messages 1") == "a\n"
    assert image(f"kafka-topics {server} --list --exclude-internal") == "t\n"
    assert "__consumer_offsets is internal" in image.attempt(f"kafka-topics {server} --delete --topic .*").stderr
    assert image(f"kafka-topics {server} --list") == "__consumer_offsets\n"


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
    # Errors advise this flag.
    image(f"kafka-topics --list --bootstrap {broker.bootstrap}")
    for folder in FOLDERS:
        assert image(f"{image.root}/{folder}/kafka-cluster.sh cluster-id -b :{broker.port}").startswith("Cluster ID: ")


@pytest.mark.parametrize(("line", "code", "remedy"), [
    ("kafka-topics --list --zookeeper zk:2181", 1, "support --zookeeper. The brokers keep the metadata"),
    ("kafka-configs --zookeeper zk:2181 --alter --entity-type users --entity-name a", 1, "MILLRACE_BOOTSTRAP_USER"),
    ("kafka-topics --list --topic a --topic b", 1, "cannot be used multiple times"),
    ("kafka-topics --list -zookeeper=zk:2181", 1, "use --bootstrap-server"),
    ("kafka-topics --alter --delete-config a", 1, "support --delete-config. Use `kafka-configs"),
    ("kafka-storage format --add-scram SCRAM-SHA-256=[name=a,password=b]", 1, "MILLRACE_BOOTSTRAP_USER"),
    ("kafka-topics --list --lsit", 1, "'--lsit'"),
    ("kafka-configs --describe --entity-type broker-loggers", 1, "logging.level"),
    ("kafka-configs --alter --entity-type brokers --entity-name '' --add-config log.retention.ms=1", 1, "'--entity-name"),
    ("kafka-console-producer --line-reader Own", 1, "support --line-reader. Use `millrace produce"),
    ("kafka-console-producer --broker-list :1 --topic t --producer-property transactional.id=a", 1, "transactional.id is not"),
    ("kafka-console-consumer --bootstrap-server :1 --topic t --formatter a.Own", 1, "not a.Own. Use `millrace consume`"),
    ("kafka-cluster unregister --id 1", 1, "support unregister. Use `millrace cluster remove-node`"),
    ("cub kafka-ready -z zk:2181 1 20", 2, "support -z. The brokers keep the metadata: use `cub kafka-ready -b"),
    ("cub sr-ready registry 8081 20", 2, "nc -z"),
])
def test_what_is_unsupported_is_refused_by_name(image, line, code, remedy):
    assert remedy in image(line, code=code)


def test_a_switch_may_be_repeated(image, broker):
    server = f"--bootstrap-server {broker.bootstrap}"
    for _ in range(2):
        image(f"kafka-topics --create --if-not-exists --topic twice --if-not-exists --create {server}")
    image(f"kafka-console-producer --topic twice {server}", "kept\n")
    assert image(f"kafka-console-consumer --from-beginning --topic twice --from-beginning --max-messages 1 {server}") == "kept\n"
    assert "unfenced" in image(f"kafka-cluster list-endpoints --include-fenced-brokers --include-fenced-brokers {server}")


CHECKS = [
    "kafka-topics --list --bootstrap-server {}", "kafka-broker-api-versions --bootstrap-server {}",
    "kafka-cluster cluster-id --bootstrap-server {}", "cub kafka-ready -b {} 1 2",
]


def test_checks_fail_soon_if_the_broker_is_down_or_hangs(image, make_broker):
    hanging = make_broker()
    suspend(hanging.process)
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
    log_in_as("admin", "admin:secret")
    image(f"kafka-console-producer --bootstrap-server {broker.bootstrap} --topic t --producer.config {file}", "a\n")
    consume = f"kafka-console-consumer --bootstrap-server {broker.bootstrap} --topic t --from-beginning --max-messages 1"
    file.write_text(file.read_text().replace("SHA-256", "SHA-1"))
    assert image(f"{consume} --consumer.config {file} --consumer-property sasl.mechanism=SCRAM-SHA-256") == "a\n"
    image(CHECKS[1].format(broker.bootstrap), code=1)
