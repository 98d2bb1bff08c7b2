"""A certificate's user has Kafka's name. What is written in the plain spelling holds, too."""

import json
import ssl
import struct

import pytest
from commands import run
from conftest import ROOT
from frames import answer, connect, request, text
from kafka_judge import users_in_kafka
from kafka_tools import needs_java
from logins import AUTHORIZER, client, command_config, issue, start
from pki import P256
from raw_requests import produce
from record_batches import batch, record

JAVA, PLAIN = r"CN=app,OU=env\=prod", "CN=app,OU=env=prod"
TOPIC_AUTHORIZATION_FAILED = 29
BATCH = batch([record(0, value=bytes(1_000))])


@needs_java
def test_the_table_of_names_is_what_kafka_gives(tmp_path):
    """The unit tests of the module read the same table."""
    table = ROOT / "cluster/src/access/principal/kafka_names.jsonl"
    rows = [json.loads(line) for line in table.read_text().splitlines()]
    for row, user in zip(rows, users_in_kafka(tmp_path, rows), strict=True):
        assert user in (row["name"], row.get("in_java_17", row["name"])), row


class Secured:
    """A broker that wants certificates, and has the topic `t`. Alice is a super user."""

    def __init__(self, make_broker, certificates, rules="DEFAULT", super_users=""):
        self.folder = certificates
        self.broker = start(make_broker, "SSL", ssl_client_auth="required", authorizer_class_name=AUTHORIZER,
                            ssl_keystore_location=certificates / "broker.pem", ssl_truststore_location=certificates / "ca.pem",
                            ssl_principal_mapping_rules=f"RULE:^CN=alice,.*$/alice/,{rules}", super_users=f"User:alice;{super_users}")
        alice = {"ssl.keystore.location": certificates / "alice.pem"}
        self.as_alice = command_config(certificates, client(self.broker, certificates, **alice))
        self.run("topic", "create", "t", "--partitions", 1)

    def run(self, *arguments):
        run(self.broker, *arguments, *self.as_alice)

    def acl(self, user, *more):
        self.run("acl", "add", "--user", user, "--topic", "t", "--operation", "write", *more)

    def connect(self, subject):
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        context.load_cert_chain(issue(self.folder, "client", subject, "extendedKeyUsage=clientAuth", key=P256))
        return context.wrap_socket(connect(self.broker), server_hostname="localhost")

    def may_write(self, subject):
        with self.connect(subject) as connection:
            errors = produce(connection, b"t", (0, BATCH))
        assert errors in ([0], [TOPIC_AUTHORIZATION_FAILED])
        return errors == [0]


@pytest.fixture
def secured(make_broker, certificates):
    return lambda **settings: Secured(make_broker, certificates, **settings)


@pytest.mark.parametrize("allowed, denied", [(JAVA, PLAIN), (PLAIN, JAVA), ("*", JAVA), ("*", PLAIN)])
def test_acls_hold_in_both_spellings(secured, allowed, denied):
    broker = secured()
    broker.acl(allowed)
    assert broker.may_write("/OU=env=prod/CN=app")
    assert broker.may_write(r"/OU=env\\=prod/CN=app") == (allowed == "*"), "its value has a backslash"
    broker.acl(denied, "--deny")
    assert not broker.may_write("/OU=env=prod/CN=app")


@pytest.mark.parametrize("name", [JAVA, PLAIN])
def test_super_users_and_quotas_hold_in_both_spellings(secured, name):
    broker = secured(super_users=f"User:{name}")
    broker.run("quota", "set", "--user", "*", "--produce", "1GiB")
    broker.run("quota", "set", "--user", name, "--produce", 10)
    with broker.connect("/OU=env=prod/CN=app") as connection:
        body = struct.pack(">hhii", -1, 1, 5_000, 1) + text("t") + struct.pack(">iii", 1, 0, len(BATCH)) + BATCH
        connection.sendall(request(0, 7, body))
        error, throttle_ms = struct.unpack(">h24xi", answer(connection)[-30:])
    assert (error, throttle_ms) == (0, 10_000)


def test_a_rule_for_the_plain_spelling_keeps_its_users_apart(secured):
    broker = secured(rules="RULE:^CN=(.*),OU=env=test$/test-$1/,RULE:^CN=(.*),.*$/$1/", super_users="User:root")
    assert broker.may_write("/OU=ops/CN=root")
    assert not broker.may_write("/OU=env=test/CN=root")
    broker.acl("test-root")
    assert broker.may_write("/OU=env=test/CN=root")


def test_a_value_that_looks_like_an_attribute_is_none(secured):
    broker = secured(rules="RULE:^.*CN=([a-z]*).*$/$1/")
    assert not broker.may_write("/OU=CN=alice/CN=bob")
    broker.acl("bob")
    assert broker.may_write("/OU=CN=alice/CN=bob")
