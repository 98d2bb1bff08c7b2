"""Provokes the symptoms of docs/start/troubleshooting.md, and runs the commands that find and fix them."""

import re
import socket
import struct

import pytest
from confluent_kafka import KafkaException, Producer
from conftest import SMALL_JOURNAL_BYTES, free_port
from frames import is_closed, request
from guides import TIMEOUT, Terminal, blocks, eventually, sections
from pki import properties

PAGE = sections("start/troubleshooting.md")
SETTINGS = {"cores": 1, "journal.bytes": SMALL_JOURNAL_BYTES, "group.initial.rebalance.delay.ms": 0}
CREATE = "millrace topic create orders --partitions 1"


@pytest.fixture
def terminal():
    with Terminal(SETTINGS) as terminal:
        yield terminal


def serve(terminal, options=""):
    return terminal.start_until(f"MILLRACE_BOOTSTRAP_USER=admin:secret millrace serve {options}", "millrace: ready")


def producer(terminal, settings):
    return Producer({"bootstrap.servers": terminal.local("127.0.0.1:9092"), **settings})


def write(terminal, settings=None, value="tea"):
    """The name of the error that a producer gets, or "stored"."""
    results = []
    client = producer(terminal, {"retries": 0, **(settings or {})})
    client.produce("orders", value, on_delivery=lambda error, _: results.append(error.name() if error else "stored"))
    assert client.flush(TIMEOUT) == 0
    return results[0]


def assert_quoted(text, printed, *quotes):
    for quote in quotes:
        assert f"`{quote}`" in text
        assert quote in printed


def assert_client_logs(text, terminal, settings, quote):
    errors = []
    client = producer(terminal, {**settings, "error_cb": errors.append})
    client.produce("orders", "tea")
    eventually(quote, lambda: client.poll(0) and quote in str(errors))
    assert_quoted(text, str(errors), quote)


def assert_table_quotes(text, errors):
    """Each row of the table matches its own error, and no other."""
    for quote, own in zip(re.findall(r"(?m)^\| `(.*?)`", text), errors, strict=True):
        assert [error for error in errors if quote in error] == [own]


def login(user, protocol="SASL_PLAINTEXT"):
    return {"security.protocol": protocol, "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": "secret"}


def test_the_broker_does_not_start(terminal):
    text = PAGE["The broker does not start"]
    assert "kernel" in terminal.type(*blocks(text, "sh"))
    serve(terminal)
    mistakes = ["--data-dir other", "--kafka-listen 127.0.0.1:9093", "--set num.partition=3"]
    commands = [f"millrace serve --admin-listen 127.0.0.1:9642 {mistake}" for mistake in mistakes]
    assert_table_quotes(text, [terminal.type(command, codes=[1]).splitlines()[-1] for command in commands])


def test_a_client_cannot_connect(terminal):
    text = PAGE["A client cannot connect"]
    (find,) = blocks(text, "sh")
    assert_quoted(text, terminal.type(find, codes=[1]), "cannot be reached")
    wrong = f"127.0.0.1:{free_port()}"
    broker = serve(terminal, f"--advertise {wrong}")
    assert_client_logs(text, terminal, {}, "Connection refused")
    found = terminal.type(find)
    assert_quoted(text, found, "client address")
    assert wrong in found
    broker.terminate()
    broker.wait(TIMEOUT)
    serve(terminal, "--advertise 127.0.0.1:9092")
    eventually("writes work", lambda: write(terminal) == "stored")


def test_an_old_client_is_disconnected(terminal):
    text = PAGE["An old client is disconnected"]
    serve(terminal)
    _, log = terminal.processes[-1]
    host, port = terminal.local("127.0.0.1:9092").split(":")
    fetch, version_of_kafka_0_10 = 1, 2
    with socket.create_connection((host, int(port)), TIMEOUT) as connection:
        connection.sendall(request(fetch, version_of_kafka_0_10, struct.pack(">iiii", -1, 100, 1, 0)))
        assert is_closed(connection)
    (quote,) = re.findall(r"log then says `(.*?)`", text)
    eventually("the reason is logged", lambda: quote in log.read_text())


def test_the_tls_handshake_fails(terminal):
    text = PAGE["The TLS handshake fails"]
    find, fix = blocks(text, "sh")
    terminal.type("millrace cert init-ca; millrace cert broker localhost")
    serve(terminal, "--set security.protocol=SASL_SSL --set ssl.keystore.location=millrace-clients/broker.pem")
    untrusting = login("admin", "SASL_SSL")
    right = untrusting | {"ssl.ca.location": "millrace-clients/ca.pem"}
    without_login = {"security.protocol": "SSL", "ssl.ca.location": "millrace-clients/ca.pem"}

    def attempt(settings, codes=(1,)):
        properties(terminal.folder / "shop.properties", settings)
        return terminal.type(find, codes)

    assert_client_logs(text, terminal, untrusting, "certificate verify failed")
    errors = [attempt({}), attempt(untrusting), attempt(right)]
    terminal.type(fix)
    eventually("the certificate is loaded", lambda: "millrace:" not in attempt(right, codes=[0, 1]))
    assert_table_quotes(text, [*errors, attempt(right | {"sasl.password": "wrong"}), attempt(without_login)])


def test_a_client_is_not_authorized(terminal):
    text = PAGE["A client is not authorized"]
    find, fix = blocks(text, "sh")
    serve(terminal, "--set security.protocol=SASL_PLAINTEXT --set super.users=User:admin "
                    "--set authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
    _, log = terminal.processes[-1]
    for user in ("admin", "shop"):
        properties(terminal.folder / f"{user}.properties", login(user))
    terminal.type(f"{CREATE} --command-config admin.properties")
    terminal.type("echo secret | millrace user add shop --command-config admin.properties")
    assert_quoted(text, write(terminal, login("shop")), "TOPIC_AUTHORIZATION_FAILED")
    eventually("the denial is logged", lambda: re.search("User:shop.*orders.*allowed=false", log.read_text()))
    idempotent = login("shop") | {"enable.idempotence": True, "retries": 1}
    with pytest.raises(KafkaException) as failure:
        producer(terminal, idempotent).poll(TIMEOUT)
    assert_quoted(text, str(failure.value), "Cluster authorization failed")
    assert "shop" not in terminal.type(find)
    terminal.type(fix)
    assert write(terminal, login("shop")) == "stored"
    assert terminal.type("millrace consume orders --group billing --command-config shop.properties") == "tea\n"
    assert write(terminal, idempotent) == "stored"


def test_a_record_is_too_large(terminal):
    text = PAGE["A record is too large"]
    find, fix = blocks(text, "sh")
    serve(terminal)
    terminal.type(CREATE)
    settings = {"message.max.bytes": 4 << 20}
    value = bytes(2 << 20)
    assert_quoted(text, write(terminal, settings, value), "MSG_SIZE_TOO_LARGE")
    assert terminal.type(find).split() == blocks(text, "text")[0].split()
    terminal.type(fix)
    eventually("the record fits", lambda: write(terminal, settings, value) == "stored")


def test_writes_fail_while_a_node_is_down(terminal, make_cluster):
    text = PAGE["Writes fail while a node is down"]
    find, fix = blocks(text, "sh")
    cluster = make_cluster()
    settings = {"bootstrap.servers": cluster.bootstrap}
    terminal.type(f"export MILLRACE_BOOTSTRAP={cluster.bootstrap}; millrace cluster wait")
    terminal.type(f"{CREATE} --config min.insync.replicas=3")
    cluster.node(3).kill()
    eventually("the node is missed", lambda: re.search(r"(?s) down .*under-replicated: orders", terminal.type(find, codes=[0, 1, 3])))
    eventually("writes fail as the page says", lambda: f"`{write(terminal, settings)}`" in text)
    cluster.node(3).launch()
    terminal.type(fix)
    eventually("writes work", lambda: write(terminal, settings) == "stored")


def test_writes_fail_with_a_disk_error(terminal):
    """test_full_disk.py fills a real volume, and frees it again."""
    text = PAGE["Writes fail with a disk error"]
    find, preview = blocks(text, "sh")
    reserve = str(1 << 50)
    serve(terminal, f"--set disk.free.bytes.min={reserve}")
    terminal.type(CREATE)
    eventually("writes fail as the page says", lambda: f"`{write(terminal)}`" in text)
    assert reserve in terminal.type(find)
    terminal.type(preview)


def test_a_consumer_gets_no_records_or_lags(terminal):
    text = PAGE["A consumer gets no records"]
    find, fix = blocks(text, "sh")
    consume = "millrace consume orders --group billing"
    serve(terminal)
    terminal.type(f"{CREATE}; echo tea | millrace produce orders; {consume}")
    assert terminal.type(consume) == ""
    found = terminal.type(find)
    assert_quoted(text, found, "committed", "log end")
    assert re.search(r"orders +0 +1 +1 +0 ", found)
    terminal.type(fix)
    assert re.search(r"orders +0 +0 +1 +1 ", terminal.type(*blocks(PAGE["Lag keeps growing"], "sh")))
    assert terminal.type(consume) == "tea\n"


def test_a_consumer_stops_before_the_end(terminal):
    find, fix = blocks(PAGE["A consumer stops before the end"], "sh")
    consume = "millrace consume orders --isolation read_committed 2> /dev/null"
    serve(terminal)
    terminal.type(CREATE)
    client = producer(terminal, {"transactional.id": "shop-1", "transaction.timeout.ms": 600_000})
    client.init_transactions(TIMEOUT)
    client.begin_transaction()
    client.produce("orders", "unfinished")
    assert client.flush(TIMEOUT) == 0
    assert write(terminal) == "stored"
    assert terminal.type(consume) == ""
    assert "shop-1" in terminal.type(find)
    terminal.type(fix)
    eventually("the consumer goes on", lambda: terminal.type(consume) == "tea\n")


def test_a_worker_gets_no_jobs(terminal):
    text = PAGE["A worker gets no jobs"]
    find, fix = blocks(text, "sh")
    work = "millrace consume orders --share workers --max-messages 1"
    serve(terminal)
    terminal.type(f"{CREATE}; echo tea | millrace produce orders")
    terminal.type("millrace group seek workers --topic orders --to beginning")
    assert "tea" not in terminal.type(work, codes=[1])
    assert_quoted(text, terminal.type(find), "classic")
    terminal.type(fix)
    assert "tea\n" in terminal.type(f"{work} --follow")


def test_the_commands_for_latency_and_for_help(terminal):
    text = PAGE["Latency is high"]
    serve(terminal)
    # `tune check` exits with 1 on a host that is not tuned.
    assert_quoted(text, terminal.type(*blocks(text, "sh"), codes=[0, 1]), "busy")
    before = set(terminal.folder.iterdir())
    terminal.type(*blocks(PAGE["Something else is wrong"], "sh"))
    assert len(set(terminal.folder.iterdir()) - before) == 1
