"""Clients in Go, JavaScript and Rust, and kafka-python's integration suite."""

import os
import pathlib
import subprocess
import sys

import pytest
from logins import ADMIN, AUTHORIZER, start
from programs import GO, JS, MODULES, RUST, SOURCES

SUITE = os.environ.get("MILLRACE_TEST_KAFKA_PYTHON", "")


def run(*command, timeout=90, **environment):
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, env={**os.environ, **environment})
    assert done.returncode == 0 and "all read" in done.stdout, done.stdout + done.stderr


@pytest.mark.skipif(not GO, reason="needs go")
@pytest.mark.parametrize("client", ["franz", "sarama"])
def test_go(broker, client):
    run(pathlib.Path(GO) / client, broker.bootstrap)


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_kafkajs(broker):
    run("node", SOURCES / "js" / "kafkajs.js", broker.bootstrap, NODE_PATH=MODULES)


@pytest.fixture
def encrypted(make_broker, certificates):
    """A broker with TLS, and the environment by which the programs log in."""
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem")
    user, password = ADMIN.values()
    return broker, {"COMPAT_CA": str(certificates / "ca.pem"), "COMPAT_USER": user, "COMPAT_PASSWORD": password}


@pytest.mark.skipif(not GO, reason="needs go")
@pytest.mark.parametrize("client", ["franz", "sarama"])
def test_go_clients_log_in(encrypted, client):
    broker, login = encrypted
    run(pathlib.Path(GO) / client, broker.bootstrap, **login)


@pytest.mark.skipif(not JS, reason="needs node and npm")
def test_kafkajs_logs_in(encrypted):
    broker, login = encrypted
    run("node", SOURCES / "js" / "kafkajs.js", broker.bootstrap, NODE_PATH=MODULES, **login)


@pytest.mark.skipif(not RUST, reason="scripts/test.sh builds the program and names it")
@pytest.mark.runs("millrace-compat")
def test_rdkafka_and_rskafka(make_broker):
    # The program expects new topics with one partition.
    run(RUST, make_broker(settings={"num.partitions": "1"}).bootstrap)


@pytest.mark.soak(only=True)
@pytest.mark.skipif(not SUITE, reason="scripts/test.sh unpacks the suite and names its folder")
def test_kafka_pythons_own_suite(make_broker):
    # Its tests of ACLs expect an authorizer, and the others that it allows what has no ACL.
    broker = make_broker(settings={"authorizer.class.name": AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    suite = pathlib.Path(SUITE)
    # A consumer of kafka-python 3.0 that subscribes while its bootstrap response arrives requests
    # the topic's metadata only at the next refresh: after five minutes, while the tests give up
    # after 30 s (kernel-notes.md#kafka-python).
    (suite / "test" / "__init__.py").write_text(
        "from kafka import KafkaConsumer\n\nKafkaConsumer.DEFAULT_CONFIG['metadata_max_age_ms'] = 1000\n"
    )
    # The source package lacks the module that starts brokers. For an external broker its names are
    # enough.
    (suite / "test" / "service.py").write_text(
        "class ExternalService:\n    def __init__(self, host, port):\n        self.host, self.port = host, port\n"
        "    def open(self):\n        pass\n    def close(self):\n        pass\n\n\nclass SpawnedService:\n    pass\n"
    )
    files = [f"test/integration/test_{part}_integration.py" for part in ("admin", "consumer", "producer")]
    command = [sys.executable, "-m", "pytest", "-q", "-W", "ignore", "--tb=native", *files]
    environment = {**os.environ, "PYTHONPATH": str(suite), "KAFKA_ROOT": str(suite), "KAFKA_VERSION": "4.3.0",
                   "KAFKA_URI": f"kafka://{broker.bootstrap}"}
    done = subprocess.run(command, cwd=suite, capture_output=True, text=True, timeout=300, env=environment)
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]
    print(done.stdout.strip().splitlines()[-1])
