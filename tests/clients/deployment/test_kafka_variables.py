"""The broker follows the variables, files and volumes of Kafka's images."""

import os
import re
import socket
import subprocess

import pytest
from conftest import BINARY, clean_environment
from image_root import image_fixture, millrace  # noqa: F401
from kafka_images import APACHE, BITNAMI, CONFLUENT, SERVICE, voter
from timing import wait

NODES = ["127.0.0.1:29100", "127.0.0.1:29200", "127.0.0.1:29300"]
FIRST = voter(1, "127.0.0.1:9092", NODES)


@pytest.mark.parametrize(("variables", "inner", "unused"), [
    (APACHE, "broker", ["KAFKA_HEAP_OPTS"]),
    (CONFLUENT | {"ZOOKEEPER_CONNECT": "localhost:2181"}, "broker", ["zookeeper.connect", "KAFKA_JMX_PORT", "KAFKA_LOG4J_LOGGERS"]),
    (BITNAMI, socket.gethostname(), ["KAFKA_ENABLE_KRAFT"]),
], ids=["apache", "confluent", "bitnami"])
def test_one_node(image, variables, inner, unused):
    line = image.start(variables | SERVICE | {"SSL_KEYSTORE_FILENAME": ""})
    assert sorted(re.findall(r"[\w.-]+:\d+", line)) == sorted([f"{inner}:19092", "localhost:9092"])
    millrace("topic", "create", "t")
    millrace("produce", "t", input="hello\n")
    assert millrace("consume", "t") == "hello\n"
    log = image.stop()
    (named,) = (line for line in log.splitlines() if "have no effect" in line)
    assert [name for name in unused if name not in named] == [] and "SERVICE" not in log
    assert "Transitioning from RECOVERY to RUNNING" in log


def test_three_voters_form_a_cluster_that_survives_a_loss(image):
    # This address of the test's network is not a loopback address, so no development CA stands in.
    controllers = [node.replace("127.0.0.1", "192.0.2.1") for node in NODES]
    nodes = [image.launch(voter(n, f"127.0.0.1:{9091 + n}", controllers) | {"LOG_DIRS": image.root / str(n)}) for n in (1, 2, 3)]
    assert all("ready" in node.stdout.readline() for node in nodes), image.log.read_text()
    millrace("topic", "create", "t", "--partitions", 3)
    for partition in range(3):
        millrace("produce", "t", "--partition", partition, input="kept\n")
    assert "do not authenticate each other" in image.stop()
    assert millrace("consume", "t") == "kept\n" * 3


def test_a_listener_with_an_underscore_asks_for_its_own_login(image):
    image.start({
        "ADVERTISED_LISTENERS": "MY_HOST://localhost:9092",
        "LISTENER_SECURITY_PROTOCOL_MAP": "MY_HOST:SASL_PLAINTEXT",
        "LISTENER_NAME_MY__HOST_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "LISTENER_NAME_MY__HOST_SCRAM___SHA___512_CONNECTIONS_MAX_REAUTH_MS": "600000",
        "MILLRACE_BOOTSTRAP_USER": "admin:secret:SCRAM-SHA-512",
    })
    millrace("topic", "list", code=1)
    login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password=secret\n"
    millrace("topic", "list", "--command-config", image.write("client.properties", login))


@pytest.mark.parametrize(("prefix", "code"), [("", 0), ("CFG_", 1)], ids=["apache", "bitnami-wants-certificates"])
def test_a_key_store_and_its_password_come_from_the_folder_of_secrets(image, prefix, code):
    secrets = image.write("etc/kafka/secrets/password", "\ufeffchange me\r\n").parent
    millrace("cert", "init-ca", cwd=secrets)
    millrace("cert", "broker", "localhost", "127.0.0.1", cwd=secrets)
    export = ["openssl", "pkcs12", "-export", "-in", "millrace-clients/broker.pem", "-out", "broker.p12", "-passout", "pass:change me"]
    subprocess.run(export, cwd=secrets, check=True)
    image.start({
        f"{prefix}ADVERTISED_LISTENERS": "ssl://localhost:9092",
        "SSL_KEYSTORE_FILENAME": "broker.p12",
        "SSL_KEYSTORE_CREDENTIALS": "password",
        "SSL_KEYSTORE_CREDENTIALS_LOCATION": "/elsewhere",
        "SSL_TRUSTSTORE_FILENAME": "millrace-clients/ca.pem",
    })
    client = image.write("client.properties", f"security.protocol=SSL\nssl.ca.location={secrets}/millrace-clients/ca.pem\n")
    millrace("topic", "list", "--command-config", client, code=code)
    assert "change me" not in image.stop()


@pytest.mark.parametrize(("variables", "words"), [
    ({"NUM_PARTITIONS": 2, "CFG_NUM_PARTITIONS": 3}, "KAFKA_NUM_PARTITIONS: KAFKA_CFG_NUM_PARTITIONS gives"),
    ({"LISTENERS": "SASL_PLAINTEXT://:9092", "MILLRACE_LISTENERS": "PLAINTEXT://:9092"}, "MILLRACE_LISTENERS gives"),
    ({"NODE_ID": 1, "BROKER_ID": 2}, "contradicts"),
    ({"OPTS": "-Djava.security.auth.login.config=/etc/jaas.conf"}, "MILLRACE_BOOTSTRAP_USER"),
    ({"CLIENT_PASSWORDS": "hidden"}, "no listener asks for a login"),
    ({"OPTS": "-Djavax.net.ssl.trustStore=/ca.jks"}, "there is no JVM"),
    ({"SASL_JAAS_CONFIG": 'PlainLoginModule required user_a="hidden";'}, "millrace user add"),
    ({"SSL_KEY_CREDENTIALS": "hidden", "LISTENERS": "SSL://:9092"}, "/etc/kafka/secrets"),
    ({"AUTHORISER_CLASS_NAME": "x"}, "Did you mean authorizer.class.name"),
    ({"CFG_LISTENERS_FILE": "/listeners"}, "cannot be followed"),
    ({"DATA_DIRS": "/data"}, "the data's place"),
    ({"LOG_DIRS": "/a,/b"}, "one folder"),
    ({"METADATA_LOG_DIR": "/metadata"}, "always in the data folder"),
    (CONFLUENT | {"BROKER_ID": 2, "ZOOKEEPER_CONNECTION_TIMEOUT_MS": 300}, "one of several nodes"),
    (CONFLUENT | {"OFFSETS_TOPIC_REPLICATION_FACTOR": 3, "ZOOKEEPER_CONNECTION_TIMEOUT_MS": 300}, "one of several nodes"),
    (CONFLUENT | {"BROKER_ID_COMMAND": "hostname"}, "set KAFKA_NODE_ID"),
    ({"CONTROLLER_QUORUM_VOTERS_COMMAND": "echo 1@a:9093,2@b:9093"}, "set KAFKA_CONTROLLER_QUORUM_VOTERS"),
    ({"ADVERTISED_LISTENERS": "PLAINTEXT://_{HOSTNAME_COMMAND}:9092"}, "no command is run"),
    ({"ADVERTISED_LISTENERS": '"PLAINTEXT://localhost:9092"'}, "the quotes are part of its value"),
    ({"SSL_KEY_PASSWORD": r"hidden\user"}, "KAFKA_SSL_KEY_PASSWORD: line 1: \\u must be"),
    (APACHE | {"LISTENER_NAME_PLAINTEXT_X_SSL_CLIENT_AUTH": "none"}, "there is no such setting"),
    ({"LISTENERS": "SASL_PLAINTEXT://:9092", "LISTENER_NAME_SASL_PLAINTEXT_SSL_CLIENT_AUTH": "none"}, "two underscores"),
    ({"GROUP_SHARE_DELIVERY_DELAY_MS": "15m"}, "millrace config set group"),
    ({"MILLRACE_SECURITY_PROTOCOL": ""}, "MILLRACE_SECURITY_PROTOCOL"),
    (APACHE | {"CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "broker:39093"}, "one of several nodes"),
    ({"SECURITY_PROTOCOL": "SASL_SSL"}, "it is for clients"),
    (FIRST | {"NODE_ID": 4}, "lacks this node's id"),
    ({"PROCESS_ROLES": "controller"}, "every node is a broker"),
    (FIRST | {"LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:SSL"}, "need certificates"),
    (FIRST | {"LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:SASL_PLAINTEXT"}, "need certificates"),
    (FIRST | {"AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}, "need certificates"),
    (FIRST | {"MILLRACE_CLUSTER_TLS_ANONYMOUS": "TRUE", "MILLRACE_CLUSTER_TLS_CA": "ca.pem"}, "contradicts cluster.tls.ca"),
])
def test_what_cannot_be_followed_is_refused(image, variables, words):
    told = image.refusal(variables)
    assert words in told and "hidden" not in told


@pytest.mark.parametrize(("point", "folder"), [
    ("/var/lib/kafka/data", "var/lib/kafka/data"), ("/bitnami", "bitnami/kafka/data"), ("/tmp", "var/lib/millrace"),
    ("/kafka", "kafka/data"),
])
def test_the_data_goes_to_the_mounted_volume(image, point, folder):
    image.mount("/var/lib/millrace", point)
    image.write(f"{folder}/.gitkeep", "")
    image.start({})
    assert image.folders() == [folder]


def test_a_broker_never_starts_empty_beside_its_data(image):
    image.start({})
    image.stop()
    assert "/var/lib/millrace has" in image.refusal({"LOG_DIRS": image.root / "new/data"})
    image.mount("/var/lib/kafka/data")
    image.start({"NUM_PARTITIONS": 2})
    assert image.folders() == ["var/lib/millrace"]


def test_kafkas_own_data_and_two_volumes_are_refused(image):
    image.mount("/var/lib/kafka/data")
    image.write("var/lib/kafka/data/meta.properties", "node.id=1\n")
    assert "has Kafka's data" in image.refusal(APACHE)
    image.mount("/var/lib/kafka/data", "/bitnami")
    assert "name one of them in KAFKA_LOG_DIRS" in image.refusal(APACHE)


def test_a_mounted_file_counts_below_the_variables(image):
    image.write("mnt/shared/config/server.properties", f"listeners=PLAINTEXT://:9000\nlog.dirs={image.root}/own\nnode.id=1\n")
    assert image.start({"NODE_ID": 7}).endswith(f" {socket.gethostname()}:9000\n")
    assert image.folders() == ["own"] and "[KafkaServer id=7] started" in image.stop()


def test_no_variable_turns_the_login_of_a_file_off(image):
    own = image.write("own/file.properties", "security.protocol=SASL_PLAINTEXT\n")
    variables = {"MILLRACE_CONFIG": own, "LOG_DIRS": image.root / "data", "ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092"}
    assert "contradicts the first listener" in image.refusal(variables)
    image.write("etc/kafka/server.properties", "listeners=SASL_PLAINTEXT://localhost:9092\n")
    image.start({"SECURITY_PROTOCOL": "PLAINTEXT", "SECURITY_INTER_BROKER_PROTOCOL": "SASL_PLAINTEXT"})
    millrace("topic", "list", code=1)
    image.stop()
    image.write("opt/kafka/config/kraft/server.properties", "")
    assert "mount only one" in image.refusal({})


def test_a_variable_of_another_program_changes_no_address(image):
    assert image.start({"MILLRACE_LISTENERS": "PLAINTEXT://0.0.0.0:9092", "BROKERS": "x"}).endswith(" localhost:9092\n")


def test_a_volume_of_kafka_is_not_left_for_another_folder(image):
    image.mount("/bitnami")
    assert "would miss the volume" in image.refusal({"LOG_DIR": image.root / "opt/logs"})
    image.start(APACHE | {"CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "broker:29093"})
    image.stop()
    assert "/bitnami/kafka/data has" in image.refusal({"LOG_DIRS": image.root / "new/data"})


def test_outside_the_image_the_variables_only_get_a_warning(image):
    image.start({"MILLRACE_IMAGE_ROOT": "", "LOG_DIRS": os.devnull, "HOME": "/opt/kafka"} | SERVICE)
    assert re.findall(r"WARN .*(KAFKA_\w+) counts only in the container image", image.stop()) == ["KAFKA_LOG_DIRS"]


@pytest.mark.parametrize(("variables", "told"), [
    ({"CFG_ZOOKEEPER_CONNECT": "localhost:2181"}, f"{socket.gethostname()}:9092"),
    ({"ZOOKEEPER_CONNECT": "localhost:2181", "ADVERTISED_HOST_NAME": "queue"}, "queue:9092"),
    ({"ADVERTISED_HOST_NAME": "queue", "ADVERTISED_PORT": 19092, "LISTENERS": "PLAINTEXT://:9092"}, "queue:19092"),
    ({"ADVERTISED_HOST_NAME": "queue", "PORT": 9000}, "queue:9000"),
    ({"ADVERTISED_HOST_NAME": "old", "ADVERTISED_LISTENERS": "PLAINTEXT://new:9092"}, "new:9092"),
    ({"CFG_NUM_PARTITIONS": 2}, f"{socket.gethostname()}:9092"),
    ({"ENABLE_KRAFT": "yes"}, f"{socket.gethostname()}:9092"),
    ({"NUM_PARTITIONS": 2}, "localhost:9092"),
])
def test_the_address_without_advertised_listeners(image, variables, told):
    assert image.start(variables).endswith(f" {told}\n")
    is_implied = told != "localhost:9092" and "ADVERTISED_HOST_NAME" not in variables
    assert ("set KAFKA_ADVERTISED_HOST_NAME=localhost" in image.stop()) == is_implied


@pytest.mark.parametrize(("variables", "is_local"), [
    ({"HEAP_OPTS": "-Xmx1G"}, True),
    ({"ADVERTISED_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, True),
    ({"LISTENERS": "PLAINTEXT://localhost:9092", "ADVERTISED_LISTENERS": "PLAINTEXT://queue:9092"}, True),
    (CONFLUENT | {"ZOOKEEPER_CONNECT": ""}, False),
])
def test_a_broker_that_no_other_container_can_use_says_so(image, variables, is_local):
    image.start(variables)
    assert ("other containers cannot use this broker" in image.stop()) == is_local


@pytest.mark.parametrize("place", ["own", "volume", "named"])
def test_a_folder_of_0_4_keeps_its_id_beside_debeziums_variables(image, place):
    if place == "volume":
        image.mount("/var/lib/kafka/data")
    variables = {"LOG_DIRS": image.root / "data"} if place == "named" else {}
    # Version 0.4 ignores Debezium's variables.
    image.start(variables)
    millrace("topic", "create", "t")
    millrace("produce", "t", input="kept\n")
    image.stop()
    image.start(variables | {"ADVERTISED_HOST_NAME": "localhost"}, ZOOKEEPER_CONNECT="localhost:2181", BROKER_ID="1")
    assert millrace("consume", "t") == "kept\n"


def test_debeziums_single_node_starts_and_has_no_open_controller(image):
    variables = {"CONTROLLER_QUORUM_VOTERS": "7@queue:9093", "LISTENERS": "PLAINTEXT://localhost:9092,CONTROLLER://:9093"}
    assert "set node.id" in image.refusal(variables)
    assert image.start(variables, NODE_ID="7", NODE_ROLE="combined").endswith(" to localhost:9092\n")
    assert "[KafkaServer id=7]" in image.stop()


def test_the_topics_of_a_variable_are_created_once(image):
    variables = {"CREATE_TOPICS": "short:1,orders:3:1, state:1:1:compact,wrong:1:1:never"}
    image.start(variables)
    wait("the topics exist", lambda: {"orders", "state"} <= set(millrace("topic", "list").split()))
    millrace("produce", "orders", "--partition", 2, input="kept\n")
    assert re.search(r"cleanup.policy +compact", millrace("config", "get", "topic", "state"))
    assert re.findall(r'WARN .*KAFKA_CREATE_TOPICS topic="(\w+)"', image.stop()) == ["wrong"]
    image.start(variables)
    assert millrace("consume", "orders") == "kept\n"
    assert '"short:1" is not NAME:PARTITIONS:REPLICAS' in image.stop()


def test_what_is_skipped_gets_a_warning(image):
    image.write("docker-entrypoint-initdb.d/topics.sh", "#!/bin/sh\n# No SASL here.\nkafka-topics.sh --create --topic t\n")
    image.write("etc/confluent/docker/configure", "#!/bin/sh\n")
    (image.root / "data").mkdir()
    image.mount("/data")
    image.start({"NUM_PARTITIONS": 2, "NUM_PARTITOINS": 3, "MILLRACE_MEMORY": ""}, RACK_COMMAND="hostname")
    warnings = "".join(line for line in image.stop().splitlines() if "WARN" in line)
    named = ["topics.sh", "volume at /data", "did you mean num.partitions", "MILLRACE_MEMORY", "RACK_COMMAND"]
    assert [name for name in named if name not in warnings] == [] and "configure" not in warnings
    image.write("docker-entrypoint-initdb.d/rights.sh", "kafka-acls.sh --add --deny-principal User:ann\n")
    assert "rights.sh: the image runs no script" in image.refusal({})


def test_a_missing_folder_is_explained_without_a_change_to_its_parent(image):
    # Without its capabilities, root cannot write to a folder of another user.
    parent = image.root / "opt"
    parent.mkdir()
    os.chown(parent, 1, 1)
    serve = ["setpriv", "--bounding-set=-all", BINARY, "serve", "--data-dir", parent / "kafka/data"]
    told = subprocess.run(serve, env=clean_environment(), capture_output=True, text=True, check=False).stderr
    assert f"`install -d -o 0 {parent}/kafka/data`" in told and "chown" not in told
