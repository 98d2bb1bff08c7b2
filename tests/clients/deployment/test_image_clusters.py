"""The image makes one cluster of the nodes in a file for Kafka, and lets no more join it than Kafka would."""

import contextlib
import json
import select
import shutil
import signal
import subprocess

import pytest
from conftest import BINARY, suspend
from frozen_folders import PREVIOUS, needs_previous
from image_root import image_fixture, millrace  # noqa: F401
from kafka_images import voter
from kafka_tools import LIB, needs_java
from timing import limit, wait
from zookeeper_stand_in import stand_in

HOSTS = {number: f"192.0.2.{10 + number}" for number in range(5)}
ZOOKEEPER = ("192.0.2.1", 2181)
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class Nodes:
    def __init__(self, image):
        self.image = image
        self.running = {}
        self.logs = {}

    def launch(self, number, variables):
        self.running[number] = self.image.launch({"LOG_DIRS": self.image.root / f"data/{number}"} | variables)
        self.logs[number] = self.image.log

    def wait_ready(self, *numbers):
        for number in numbers:
            output = self.running[number].stdout
            assert select.select([output], [], [], limit(60))[0] and "ready" in output.readline(), self.logs[number].read_text()

    def wait_log(self, number, words):
        wait(f"node {number} logs {words}", lambda: words in self.logs[number].read_text(), 60)

    def refusal(self, number, variables):
        """The log of a node that refuses to start beside running ones."""
        self.launch(number, variables)
        assert self.running[number].communicate(timeout=limit(60))[0] == "" and self.running[number].returncode == 1
        return self.logs[number].read_text()

    def stop(self, *numbers):
        for number in numbers:
            self.running[number].terminate()
            assert self.running[number].wait(60) == 0

    def kill(self, *numbers):
        for number in numbers:
            self.running[number].kill()
            self.running[number].wait(60)

    def founders(self):
        return sum("founded a new cluster" in log.read_text() for log in self.image.root.glob("*.log"))


@pytest.fixture
def nodes(image):
    for host in HOSTS.values():
        subprocess.run(["ip", "address", "add", f"{host}/32", "dev", "lo"], check=True)
    return Nodes(image)


@contextlib.contextmanager
def apache_zookeeper(folder):
    settings = folder / "zoo.cfg"
    settings.write_text(f"dataDir={folder}/zoo\nclientPortAddress={ZOOKEEPER[0]}\nclientPort={ZOOKEEPER[1]}\nadmin.enableServer=false\n")
    line = ["java", "-Xmx64m", "-cp", f"{LIB}/broker-3.9/*", "org.apache.zookeeper.server.ZooKeeperServerMain", settings]
    with subprocess.Popen(line, stderr=subprocess.DEVNULL) as server:
        try:
            yield
        finally:
            server.kill()


def at(number):
    return f"--bootstrap={HOSTS[number]}:9092"


def with_zookeeper(number, **more):
    return {"BROKER_ID": number, "ZOOKEEPER_CONNECT": "{}:{}/shop".format(*ZOOKEEPER), "LISTENERS": f"PLAINTEXT://{HOSTS[number]}:9092"} | more


def of_voters(number, protocol="PLAINTEXT", **more):
    variables = voter(number, f"{HOSTS[number]}:9092", [f"{HOSTS[other]}:9093" for other in (1, 2)])
    return variables | {"LISTENER_SECURITY_PROTOCOL_MAP": f"PLAINTEXT:{protocol}"} | more


def broker_only(number, voters):
    return {
        "NODE_ID": number, "PROCESS_ROLES": "broker", "LISTENERS": f"PLAINTEXT://{HOSTS[number]}:9092",
        "CONTROLLER_LISTENER_NAMES": "CONTROLLER", "CONTROLLER_QUORUM_VOTERS": voters,
    }


def controller_only(voters):
    return broker_only(0, voters) | {"PROCESS_ROLES": "controller", "LISTENERS": f"CONTROLLER://{HOSTS[0]}:9093"}


def write(number, replicas, *options):
    millrace("topic", "create", "t", "--replicas", replicas, at(number), *options)
    millrace("produce", "t", at(number), *options, input="kept\n")


@pytest.mark.parametrize("is_real", [False, pytest.param(True, marks=[needs_java, pytest.mark.soak(only=True)])])
def test_brokers_that_share_a_zookeeper_form_one_cluster_and_restart_without_it(nodes, tmp_path, is_real):
    variables = {"AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer", "SUPER_USERS": "User:ANONYMOUS"}
    # The ids 0 and 1 could each be a file's only broker.
    for number in (2, 1, 0):
        nodes.launch(number, with_zookeeper(number, **variables))
    with apache_zookeeper(tmp_path) if is_real else stand_in(ZOOKEEPER):
        nodes.wait_ready(0, 1, 2)
        write(2, 3)
        wait("all vote", lambda: "".join(log.read_text() for log in nodes.logs.values()).count("becomes a voter") == 2)
        (founder,) = (number for number, log in nodes.logs.items() if "founded a new cluster" in log.read_text())
        nodes.stop(founder)
        shutil.rmtree(tmp_path / f"data/{founder}")
        nodes.launch(founder, with_zookeeper(founder, **variables))
        nodes.wait_ready(founder)
    nodes.kill(0, 1, 2)
    for number in (0, 1, 2):
        nodes.launch(number, with_zookeeper(number, **variables))
    nodes.wait_ready(0, 1, 2)
    assert millrace("consume", "t", at(founder)) == "kept\n" and nodes.founders() == 1


def test_no_second_cluster_is_founded_beside_zookeepers_own(nodes, image):
    impatient = with_zookeeper(2, ZOOKEEPER_CONNECTION_TIMEOUT_MS=300)
    replicated = impatient | {"DEFAULT_REPLICATION_FACTOR": 2}
    assert "Connection refused" in image.refusal(replicated)
    with stand_in(ZOOKEEPER) as zookeeper:
        assert "lists no broker with the id 0 or 1" in image.refusal(impatient)
        zookeeper.nodes[b"/shop/controller"] = b"{}", 0
        assert "brokers of Kafka use it" in image.refusal(replicated)
        zookeeper.nodes = {b"/millrace:shop": (b"2@192.0.2.1:2181 member\n", 0)}
        assert "has this id too" in image.refusal(replicated)
        zookeeper.greeting = b"HTTP/1.1 400 Bad Request\r\n"
        assert "is not ZooKeeper's" in image.refusal(replicated)
        zookeeper.drips = True
        assert "does not answer in time" in image.refusal(replicated)
    with_logins = {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden"}
    assert "need certificates" in image.refusal(replicated | with_logins)
    assert "KAFKA_ZOOKEEPER_SET_ACL: this may be one of several nodes" in image.refusal(replicated | {"ZOOKEEPER_SET_ACL": "true"})


def test_the_only_broker_keeps_its_records_when_zookeeper_is_removed_from_its_file(nodes):
    with stand_in(ZOOKEEPER):
        nodes.launch(1, with_zookeeper(1))
        nodes.wait_ready(1)
        write(1, 1)
        nodes.stop(1)
    nodes.launch(1, with_zookeeper(1, ZOOKEEPER_CONNECT=""))
    nodes.wait_ready(1)
    assert millrace("consume", "t", at(1)) == "kept\n"


def test_a_broker_that_has_run_alone_opens_no_port_and_keeps_others_from_founding(nodes, image):
    nodes.launch(1, with_zookeeper(1, ZOOKEEPER_CONNECT="localhost:2181"))
    nodes.wait_ready(1)
    nodes.stop(1)
    with stand_in(ZOOKEEPER) as zookeeper:
        nodes.launch(1, with_zookeeper(1))
        nodes.wait_ready(1)
        nodes.wait_log(1, "it runs alone")
        assert "do not authenticate" not in nodes.logs[1].read_text()
        wait("it is listed", lambda: zookeeper.nodes, 20)
        nodes.stop(1)
        assert "has run alone" in image.refusal(with_zookeeper(2, DEFAULT_REPLICATION_FACTOR=2))
        zookeeper.nodes = {b"/millrace:shop": (b"2@192.0.2.12:9192 member other\n", 0)}
        nodes.launch(1, with_zookeeper(1))
        assert nodes.running[1].wait(60) == 1
        assert "belongs to another cluster, that of 2@192.0.2.12:9192" in nodes.logs[1].read_text()
        assert zookeeper.nodes[b"/millrace:shop"][0] == b"2@192.0.2.12:9192 member other\n"


def alone(number, because):
    if because == "it lacks certificates":
        return with_zookeeper(number, LISTENER_SECURITY_PROTOCOL_MAP="PLAINTEXT:SASL_PLAINTEXT", INTER_BROKER_PASSWORD="hidden")
    return with_zookeeper(number, ADVERTISED_LISTENERS=f"PLAINTEXT://localhost:{9092 + number}")


ALONE = pytest.mark.parametrize("because", ["it lacks certificates", "it has a loopback address"])


@ALONE
def test_a_new_broker_that_runs_alone_starts_only_through_the_list(nodes, image, because):
    impatient = {"ZOOKEEPER_CONNECTION_TIMEOUT_MS": 300}
    assert "remove KAFKA_ZOOKEEPER_CONNECT" in image.refusal(alone(0, because) | impatient)
    with stand_in(ZOOKEEPER):
        nodes.launch(0, alone(0, because))
        nodes.wait_ready(0)
        assert "belongs to another cluster, that of 0@" in nodes.refusal(1, alone(1, because))


@pytest.mark.parametrize("unusable", [{"ZOOKEEPER_CONNECT": "zookeeper.invalid"}, {"ZOOKEEPER_SET_ACL": "true"}])
def test_a_new_broker_does_not_guess_that_it_is_the_only_one(nodes, image, unusable):
    assert "remove KAFKA_ZOOKEEPER_CONNECT" in image.refusal(with_zookeeper(1, ZOOKEEPER_CONNECTION_TIMEOUT_MS=300, **unusable))


def test_of_two_brokers_with_one_zookeeper_on_loopback_the_second_refuses(nodes):
    nodes.launch(0, with_zookeeper(0, ZOOKEEPER_CONNECT="localhost:2181"))
    nodes.wait_ready(0)
    for number in (1, 2):
        assert "a cluster of its own" in nodes.refusal(number, with_zookeeper(number, ZOOKEEPER_CONNECT="127.0.0.1"))
    nodes.launch(1, with_zookeeper(1, ZOOKEEPER_CONNECT="localhost:2181/other"))
    nodes.wait_ready(1)
    nodes.kill(0)
    nodes.launch(0, with_zookeeper(0, ZOOKEEPER_CONNECT="localhost:2181"))
    nodes.wait_ready(0)


@ALONE
def test_of_two_brokers_that_began_alone_the_second_stops(nodes, because):
    for number in (0, 1):
        nodes.launch(number, alone(number, because) | {"ZOOKEEPER_CONNECT": ""})
    nodes.wait_ready(0, 1)
    nodes.stop(0, 1)
    for number in (0, 1):
        nodes.launch(number, alone(number, because))
    nodes.wait_ready(0, 1)
    with stand_in(ZOOKEEPER) as zookeeper:
        wait("one stops", lambda: any(node.poll() == 1 for node in nodes.running.values()), 60)
        (listed,) = zookeeper.nodes[b"/millrace:shop"][0].splitlines()
    first = int(listed[:1])
    second = 1 - first
    assert nodes.running[first].poll() is None
    assert "remove KAFKA_ZOOKEEPER_CONNECT" in nodes.logs[second].read_text()
    nodes.launch(second, alone(second, because) | {"ZOOKEEPER_CONNECT": ""})
    nodes.wait_ready(second)


def test_a_new_broker_joins_the_members_when_zookeeper_has_lost_the_list(nodes):
    with stand_in(ZOOKEEPER) as zookeeper:
        nodes.launch(1, with_zookeeper(1))
        nodes.wait_ready(1)
        write(1, 1)
        wait("it is listed", lambda: b"member" in zookeeper.nodes[b"/millrace:shop"][0], 20)
        zookeeper.nodes = {}
        nodes.launch(0, with_zookeeper(0))
        nodes.wait_ready(0)
        assert nodes.founders() == 1 and millrace("consume", "t", at(0)) == "kept\n"


def test_both_sides_of_a_lost_list_tell_of_a_second_cluster(nodes):
    with stand_in(ZOOKEEPER):
        nodes.launch(1, with_zookeeper(1))
        nodes.wait_ready(1)
        nodes.wait_log(1, "lists no broker with data, so this broker founds an empty cluster")
        nodes.stop(1)
    nodes.launch(1, with_zookeeper(1))
    nodes.wait_log(1, "Start no broker with an empty volume meanwhile")


def test_of_two_clusters_with_one_id_the_one_that_runs_stays(nodes):
    with_logins = {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden"}
    with stand_in(ZOOKEEPER) as zookeeper:

        def start(number):
            nodes.launch(number, with_zookeeper(number, BROKER_ID=1, **with_logins))
            nodes.wait_ready(number)
            wait("it is listed", lambda: HOSTS[number].encode() in zookeeper.nodes.get(b"/millrace:shop", [b""])[0])

        start(1)
        nodes.stop(1)
        # Its container is made again, with another address and without its volume.
        start(2)
        with pytest.raises(subprocess.TimeoutExpired):
            nodes.running[2].wait(7)
        nodes.launch(1, with_zookeeper(1, **with_logins))
        assert nodes.running[1].wait(60) == 1
        assert "give each broker its own id" in nodes.logs[1].read_text()
        nodes.wait_log(2, "lists another cluster")
        assert nodes.running[2].poll() is None


def test_of_two_new_brokers_with_one_id_and_one_host_one_stops(nodes):
    with stand_in(ZOOKEEPER):
        for number in (1, 2):
            advertised = f"PLAINTEXT://{HOSTS[4]}:{32000 + number}"
            nodes.launch(number, with_zookeeper(number, BROKER_ID=1, ADVERTISED_LISTENERS=advertised))
        wait("one stops", lambda: any(node.poll() == 1 for node in nodes.running.values()), 60)
    assert sum("give each broker its own id" in log.read_text() for log in nodes.logs.values()) == 1


def test_a_new_broker_joins_the_members_when_the_controller_has_lost_the_list(nodes, image):
    voters = f"0@{HOSTS[0]}:9093"
    nodes.launch(0, controller_only(voters))
    nodes.launch(1, broker_only(1, voters))
    nodes.wait_ready(0, 1)
    wait("it is listed", lambda: "member" in (image.root / "data/0/brokers").read_text(), 20)
    nodes.kill(0)
    shutil.rmtree(image.root / "data/0")
    nodes.launch(0, controller_only(voters))
    nodes.launch(2, broker_only(2, voters))
    nodes.wait_ready(0, 2)
    assert nodes.founders() == 1


def test_a_folder_that_has_run_alone_keeps_running_with_any_id(nodes):
    nodes.launch(2, with_zookeeper(2, ZOOKEEPER_CONNECT=""))
    nodes.wait_ready(2)
    write(2, 1)
    for more in ({}, {"OFFSETS_TOPIC_REPLICATION_FACTOR": 3}, {"LISTENERS": f"PLAINTEXT://{HOSTS[2]}:9092,SASL_PLAINTEXT://:9094"}):
        nodes.stop(2)
        nodes.launch(2, with_zookeeper(2, **more))
        nodes.wait_ready(2)
        assert millrace("consume", "t", at(2)) == "kept\n"


def test_a_default_folder_that_has_run_alone_keeps_running_with_any_id(image):
    image.workdir = image.root / "var/lib/millrace"
    image.workdir.mkdir(parents=True)
    own_file = {"MILLRACE_CONFIG": image.write("own.properties", f"cores=1\njournal.bytes={16 << 20}\n")}
    variables = own_file | {"BROKER_ID": 2, "LISTENERS": "PLAINTEXT://:9092", "ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092"}
    image.start(variables)
    image.stop()
    assert image.folders() == ["var/lib/millrace/millrace-data"]
    image.start(variables | {"ZOOKEEPER_CONNECT": "zookeeper.invalid"})
    assert "it runs alone" in image.stop()


def test_brokers_find_each_other_after_all_have_moved(nodes):
    with stand_in(ZOOKEEPER) as zookeeper:
        # This broker was stopped before it could found the cluster.
        zookeeper.nodes[b"/millrace:shop"] = b"0@192.0.2.10:9192 new\n", 0
        for number in (1, 2):
            nodes.launch(number, with_zookeeper(number))
        nodes.wait_ready(1, 2)
        write(1, 2)
        nodes.kill(1, 2)
        for number in (1, 2):
            nodes.launch(number, with_zookeeper(number, LISTENERS=f"PLAINTEXT://{HOSTS[number + 2]}:9092"))
        nodes.wait_ready(1, 2)
    assert millrace("consume", "t", at(4)) == "kept\n" and nodes.founders() == 1


def test_separate_controllers_introduce_the_brokers_and_remember_them(nodes):
    voters = f"1@{HOSTS[1]}:9093,0@{HOSTS[0]}:9093"
    controller = controller_only(voters)
    for number in (2, 3):
        nodes.launch(number, broker_only(number, voters))
    nodes.launch(0, controller)
    nodes.wait_ready(0, 2, 3)
    write(2, 2)
    assert len(json.loads(millrace("cluster", "status", "--output=json", at(3)))["nodes"]) == 2
    nodes.stop(0)
    nodes.kill(2, 3)
    nodes.launch(0, controller)
    nodes.launch(4, broker_only(4, voters))
    # Longer than a first broker waits before it founds a cluster.
    nodes.wait_log(4, "waiting for a cluster: start")
    for number in (2, 3):
        nodes.launch(number, broker_only(number, voters))
    nodes.wait_ready(2, 3, 4)
    assert millrace("consume", "t", at(4)) == "kept\n" and nodes.founders() == 1


def test_a_paused_controller_is_not_taken_for_a_broker(nodes):
    voters = f"0@{HOSTS[0]}:9093"
    nodes.launch(0, controller_only(voters))
    nodes.wait_ready(0)
    suspend(nodes.running[0])
    nodes.launch(1, broker_only(1, voters))
    nodes.wait_log(1, "waiting for a cluster")
    assert "does not answer in time" in nodes.logs[1].read_text()
    nodes.running[0].send_signal(signal.SIGCONT)
    nodes.wait_ready(1)


def test_a_replicated_broker_waits_for_zookeepers_name(nodes):
    nodes.launch(2, with_zookeeper(2, ZOOKEEPER_CONNECT="zookeeper.invalid", DEFAULT_REPLICATION_FACTOR=2))
    nodes.wait_log(2, "waiting for a cluster: ZooKeeper at")
    nodes.stop(2)


def test_no_list_is_kept_or_read_where_the_controllers_listener_is_protected(nodes, image):
    voters = f"0@{HOSTS[0]}:9093"
    for protocol in ("SSL", "SASL_PLAINTEXT", "SASL_SSL"):
        protected = {"LISTENER_SECURITY_PROTOCOL_MAP": f"PLAINTEXT:PLAINTEXT,CONTROLLER:{protocol}"}
        assert "neither TLS nor logins" in image.refusal(controller_only(voters) | protected)
    nodes.launch(0, controller_only(voters))
    nodes.wait_ready(0)
    nodes.launch(1, broker_only(1, voters) | protected | {"MILLRACE_CLUSTER_TLS_ANONYMOUS": "true"})
    nodes.wait_log(1, "not reached: 0")
    assert (image.root / "data/0/brokers").read_text() == ""


def test_a_broker_joins_voters_that_are_brokers(nodes):
    nodes.launch(3, broker_only(3, of_voters(1)["CONTROLLER_QUORUM_VOTERS"]))
    for number in (1, 2):
        nodes.launch(number, of_voters(number))
    nodes.wait_ready(1, 2, 3)
    write(3, 3)
    assert nodes.founders() == 1


ONE_VOTER = f"1@{HOSTS[1]}:9093"
ACLS = {"AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer", "ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}


def only_voter(**more):
    return of_voters(1, CONTROLLER_QUORUM_VOTERS=ONE_VOTER, **more)


def open_udp_ports():
    return subprocess.run(["ss", "--no-header", "--udp", "--all"], capture_output=True, text=True, check=True).stdout


def test_brokers_join_the_only_voter_and_keep_it_from_founding_again(nodes, image):
    variables = {2: broker_only(2, ONE_VOTER), 1: only_voter()}
    for is_new in (True, False):
        nodes.kill(*nodes.running)
        for number, own in variables.items():
            nodes.launch(number, own)
        nodes.wait_ready(1, 2)
        if is_new:
            write(2, 2)
    assert millrace("consume", "t", at(1)) == "kept\n"
    nodes.kill(1, 2)
    # Without its port, it must not serve what the other broker may have changed.
    nodes.launch(1, only_voter(**ACLS))
    nodes.wait_log(1, "Start the other nodes")
    nodes.kill(1)
    shutil.rmtree(image.root / "data/1")
    nodes.launch(2, variables[2])
    nodes.wait_log(2, "WARN")
    assert "the data folder is empty" in nodes.refusal(1, variables[1]) and nodes.founders() == 1


def test_the_only_voter_closes_its_port_when_its_file_gains_protection(nodes):
    nodes.launch(1, only_voter())
    nodes.wait_ready(1)
    write(1, 1)
    for more in (ACLS, {}):
        nodes.stop(1)
        nodes.launch(1, only_voter(**more))
        nodes.wait_ready(1)
        assert millrace("consume", "t", at(1)) == "kept\n"
        assert (":9093" in open_udp_ports()) != bool(more)
        assert ("the nodes would need certificates" in nodes.logs[1].read_text()) == bool(more)


@pytest.mark.parametrize("more", [
    {"ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092"},
    {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden"},
    {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"},
    {"LISTENERS": "PLAINTEXT://127.0.0.1:9092,CONTROLLER://:9093"},
], ids=["loopback", "logins", "protected-controller", "behind-a-proxy"])
def test_the_only_voter_opens_no_port_where_kafka_would_admit_no_stranger(nodes, more):
    nodes.launch(1, only_voter(**more))
    nodes.wait_ready(1)
    assert open_udp_ports() == ""


def test_a_voter_that_has_run_alone_stays_alone_and_both_sides_say_why(nodes):
    nodes.launch(1, only_voter(ADVERTISED_LISTENERS="PLAINTEXT://localhost:9092"))
    nodes.wait_ready(1)
    nodes.stop(1)
    nodes.launch(1, only_voter())
    nodes.launch(2, broker_only(2, ONE_VOTER))
    nodes.wait_ready(1)
    nodes.wait_log(1, "its data folder has run alone")
    nodes.wait_log(2, "admits no other if its volume has run alone")
    assert open_udp_ports() == ""


def check_secret(nodes, variables, with_other_secret):
    """Node 2 is refused with another secret, and without any. Then it gets the right one."""
    nodes.launch(1, variables(1))
    for wrong in (with_other_secret, of_voters(2)):
        nodes.launch(2, wrong)
        nodes.wait_log(2, "certificate")
        nodes.wait_log(2, "waiting for a cluster")
        nodes.stop(2)
    assert nodes.founders() == 0
    nodes.launch(2, variables(2))
    nodes.wait_ready(1, 2)


def test_nodes_with_logins_know_each_other_by_the_brokers_password(nodes, image):
    def variables(number, password="hidden"):
        jaas = f'{PLAIN} username="node" password="{password}" user_node="{password}" user_ann="a";'
        return of_voters(number, "SASL_PLAINTEXT", SASL_MECHANISM_INTER_BROKER_PROTOCOL="PLAIN", LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG=jaas)

    assert "need certificates" in image.refusal(variables(1) | {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SSL"})
    check_secret(nodes, variables, variables(2, "a"))
    login = image.write("client.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=a\n")
    write(2, 2, "--command-config", login)


@needs_previous
def test_nodes_trust_the_common_ca_of_their_password_only_until_the_upgrade_is_complete(nodes, image):
    logins = {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT", "INTER_BROKER_PASSWORD": "hidden",
              "CLIENT_USERS": "ann", "CLIENT_PASSWORDS": "a"}

    def start(binary, *numbers):
        image.binary = binary
        for number in numbers:
            nodes.launch(number, of_voters(number) | logins)
        nodes.wait_ready(*numbers)

    start(PREVIOUS, 1, 2)
    # The first node twice: it must remember its CA.
    for number in (1, 1, 2):
        nodes.stop(number)
        start(BINARY, number)
    voters = [f"{HOSTS[number]}:9093" for number in (1, 2, 3)]
    nodes.launch(3, voter(3, f"{HOSTS[3]}:9092", voters) | logins)
    nodes.wait_ready(3)
    assert nodes.founders() == 1

    def certificates(number):
        """How many the node trusts, and how many it shows."""
        return [(image.root / f"data/{number}/node-tls/{name}.pem").read_text().count("BEGIN") for name in ("ca", "node")]

    assert [certificates(number) for number in (1, 2, 3)] == [[2, 2], [2, 2], [1, 1]]
    login = image.write("client.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ann\nsasl.password=a\n")
    millrace("cluster", "upgrade", at(1), "--command-config", login)
    for number in (1, 2):
        nodes.wait_log(number, "loaded the certificates for other nodes again")
    nodes.stop(2)
    start(BINARY, 2)
    wait("no node has the common CA", lambda: [certificates(number) for number in (1, 2, 3)] == [[1, 1]] * 3)
    write(1, 3, "--command-config", login)


def test_acls_that_can_close_the_cluster_to_clients_admit_no_anonymous_node(nodes, image):
    assert "need certificates" in image.refusal(of_voters(1) | ACLS)
    with stand_in(ZOOKEEPER):
        nodes.launch(1, with_zookeeper(1))
        nodes.wait_ready(1)
        nodes.stop(1)
        # A member of a cluster must not go on alone instead.
        assert "need certificates" in image.refusal(with_zookeeper(1) | ACLS | {"LOG_DIRS": image.root / "data/1"})


def test_nodes_with_tls_know_each_other_by_their_common_key_store(nodes, image):
    def store(name, *hosts):
        folder = image.write(f"etc/kafka/secrets/{name}/.gitkeep", "").parent
        millrace("cert", "init-ca", cwd=folder)
        millrace("cert", "broker", *hosts, cwd=folder)
        return f"{name}/millrace-clients/broker.pem"

    own = of_voters(1, "SSL", SSL_KEYSTORE_FILENAME=store("own", "localhost"), CONTROLLER_QUORUM_VOTERS="1@localhost:9093,2@other:9093")
    assert "a key store of its own" in image.refusal(own)
    common = store("common", HOSTS[1], HOSTS[2])
    other = store("other", HOSTS[1], HOSTS[2])
    check_secret(nodes, lambda number: of_voters(number, "SSL", SSL_KEYSTORE_FILENAME=common), of_voters(2, "SSL", SSL_KEYSTORE_FILENAME=other))


def test_an_open_listener_for_brokers_opens_the_nodes_only_at_its_own_addresses(nodes, image):
    def variables(number, controller):
        listeners = f"PLAINTEXT://{HOSTS[number]}:9092,SASL_PLAINTEXT://{HOSTS[number]}:9094,CONTROLLER://{controller}:9093"
        return of_voters(number, LISTENERS=listeners)

    assert "need certificates" in image.refusal(variables(1, ""))
    for number in (1, 2):
        nodes.launch(number, variables(number, HOSTS[number]))
    nodes.wait_ready(1, 2)
