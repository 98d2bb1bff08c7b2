"""Who uses the cluster: `client list`, `top`, the console's pages, metrics by user, and names in log lines."""

import contextlib
import json
import os
import pty
import re
import select
import struct
import termios
import threading

import pytest
from acls import Secured, wait_for_audit
from browser import LAYOUT_FAULTS, console_tab, needs_chromium
from commands import completed, rows, run, shown, start
from confluent_kafka import Consumer, Producer, TopicPartition, libversion
from conftest import free_port
from console_cluster import ConsoleCluster
from frames import answer, connect, frame, text
from kafka import KafkaConsumer
from kafka import TopicPartition as KafkaPartition
from logins import ADMIN, client, command_config
from monitoring import samples
from playwright.sync_api import expect
from transaction_requests import wait

RECORD = b"x" * 1000
ODD_ID = '<img src=x onerror="alert(1)">\x1b[2J\n'


def producer_of(broker, client_id, **conf):
    return Producer({"bootstrap.servers": broker.bootstrap, "client.id": client_id, "log_level": 0, **conf})


def send(producer, topic, partition, count):
    for _ in range(count):
        producer.produce(topic, RECORD, partition=partition)
    assert producer.flush(60) == 0


@contextlib.contextmanager
def producing(producer, topic, counts):
    """Sends so many records to each partition, again and again."""
    stop = threading.Event()

    def work():
        while not stop.wait(0.05):
            for partition, count in counts.items():
                send(producer, topic, partition, count)

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def listed(broker, *options):
    return {row["client_id"]: row for row in shown(broker, "client", "list", *options)}


def busiest(row):
    return [(busy["topic"], busy["partition"]) for busy in row["busiest_partitions"]]


def greet(connection, client_id):
    """ApiVersions, version 0."""
    connection.sendall(frame(struct.pack(">hhi", 18, 0, 7) + text(client_id)))
    answer(connection)


@pytest.fixture(scope="module")
def busy():
    """Three nodes, on which `flood` writes ten times as much as `calm`, most of it to orders-2."""
    cluster = ConsoleCluster({"super.users": "User:ANONYMOUS"})
    try:
        cluster.start_all()
        for topic in ("orders", "clicks"):
            run(cluster, "topic", "create", topic, "--partitions", 3)
        with (producing(producer_of(cluster, "flood"), "orders", {0: 1, 1: 10, 2: 100}),
              producing(producer_of(cluster, "calm"), "clicks", {0: 1}),
              producing(producer_of(cluster, ODD_ID), "clicks", {1: 1})):
            wait("all have written", lambda: [len(busiest(listed(cluster).get(name, {"busiest_partitions": []})))
                                              for name in ("flood", "calm", ODD_ID)] == [3, 1, 1])
            yield cluster
    finally:
        cluster.cleanup()


def test_the_client_behind_a_hot_partition_comes_first_with_the_sum_of_all_nodes(busy):
    first = shown(busy, "client", "list")[0]
    assert (first["user"], first["client_id"], first["address"]) == ("User:ANONYMOUS", "flood", "127.0.0.1")
    assert libversion()[0] in first["software"]
    assert busiest(first) == [("orders", 2), ("orders", 1), ("orders", 0)]
    assert first["bytes_in"] == pytest.approx(sum(partition["bytes_in"] for partition in first["busiest_partitions"]))
    assert first["connections"] >= 3 and first["bytes_out"] == 0 and first["throttled_ms"] == 0
    assert 0 < first["latency_mean_us"] <= first["latency_max_us"]

    assert set(listed(busy, "--topic", "clicks")) == {"calm", ODD_ID}
    assert set(listed(busy, "--client-id", "calm", "--user", "ANONYMOUS")) == {"calm"}
    assert listed(busy, "--user", "nobody") == {}
    assert "none" in run(busy, "client", "list", "--topic", "none", code=1)
    table = run(busy, "client", "list")
    assert rows(table)[1][:2] == ["ANONYMOUS", "flood"] and "orders-2,orders-1,orders-0" in table
    assert "\x1b" not in table and "\\u001b[2J\\n" in table


def test_top_prints_once_without_a_terminal(busy):
    for group, place in [("behind", "beginning"), ("close", "end")]:
        run(busy, "group", "seek", group, "--topic", "orders", "--to", place)
    top = shown(busy, "top")
    assert [group["group"] for group in top["groups"]] == ["behind", "close"]
    assert top["groups"][0]["lag"] > top["groups"][1]["lag"] and top["groups"][0]["age_ms"] > 0
    assert [topic["topic"] for topic in top["topics"]] == ["orders", "clicks"]
    assert top["clients"][0]["client_id"] == "flood"
    assert [row[0] for row in rows(run(busy, "top"))[:3]] == ["topic", "orders", "clicks"]


def test_top_follows_the_cluster_in_a_terminal_and_leaves_it_as_it_was(busy):
    screen, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (40, 200))
    modes = termios.tcgetattr(terminal)
    process = start(busy, "top", stdin=terminal, stdout=terminal, stderr=terminal, start_new_session=True)
    printed = bytearray()

    def shows(word):
        while select.select([screen], [], [], 0)[0]:
            printed.extend(os.read(screen, 65536))
        return word in printed

    try:
        wait("the first screen", lambda: shows(b"flood") and shows(b"orders-2"))
        # Only changed cells are drawn, and none of the screen has such a letter yet.
        with connect(busy.node(1)) as newcomer:
            greet(newcomer, "ZZZZZZ")
            wait("a new client", lambda: shows(b"ZZZZZZ"))
        os.write(screen, b"q")
        wait("the end", lambda: shows(b"\x1b[?1049l"))
        assert process.wait(30) == 0
    finally:
        process.kill()
    assert termios.tcgetattr(terminal) == modes
    assert b">\x1b[2J" not in printed


@needs_chromium
def test_the_console_shows_clients_and_the_producers_of_a_topic(busy):
    with console_tab(busy.admin_ports[1]) as tab:
        page = tab.open("#/clients")
        expect(tab.column("Client id").first).to_contain_text("flood")
        expect(tab.column("Partitions").first).to_contain_text(re.compile(r"^orders\s2"))
        assert page.evaluate(LAYOUT_FAULTS) == []
        page.get_by_role("searchbox").fill("CALM")
        expect(tab.column("Client id")).to_have_text([re.compile("^calm")])

        tab.open("#/topic?name=clicks").get_by_role("navigation", name="Topic").get_by_role("link", name="Clients").click()
        expect(tab.column("Client id")).to_have_count(2)
        expect(tab.column("Client id").filter(has_text="<img src=x")).to_have_count(1)
        page.get_by_role("combobox").select_option("consumer")
        expect(page.get_by_text("No client matches")).to_be_visible()


def test_consumers_are_counted_with_every_kind_of_fetch(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "t", "--partitions", 2)
    send(producer_of(broker, "writer"), "t", 1, 50)
    by_id = Consumer({"bootstrap.servers": broker.bootstrap, "client.id": "by-id", "group.id": "g"})
    by_id.assign([TopicPartition("t", 0, 0), TopicPartition("t", 1, 0)])
    wait("librdkafka reads", lambda: by_id.poll(1))
    by_name = KafkaConsumer(bootstrap_servers=broker.bootstrap, client_id="by-name", api_version=(2, 4), auto_offset_reset="earliest")
    by_name.assign([KafkaPartition("t", 1)])
    wait("kafka-python reads", lambda: by_name.poll(1000))
    run(broker, "consume", "t", "--from", "beginning")
    by_id.close()
    by_name.close()
    readers = {name: row for name, row in listed(broker, "--topic", "t").items() if name != "writer"}
    assert len(readers) == 3 and {"by-id", "by-name"} < set(readers)
    assert all(row["is_consumer"] and not row["is_producer"] and busiest(row) == [("t", 1)] for row in readers.values())
    # Clients that have left are still named.
    wait("they have left", lambda: listed(broker)["by-id"]["connections"] == 0)


def test_a_throttled_client_is_named_in_the_list_the_log_and_the_metrics(make_broker):
    port = free_port()
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{port}"})
    run(broker, "topic", "create", "orders")
    run(broker, "quota", "set", "--client-id", "checkout", "--produce", "100KiB")
    send(producer_of(broker, "free"), "orders", 0, 2000)
    with producing(producer_of(broker, "checkout", **{"batch.size": 16384}), "orders", {0: 100}):
        first = wait("the delay shows", lambda: [row for row in shown(broker, "client", "list")[:1] if row["throttled_ms"] > 1000])[0]
        assert first["client_id"] == "checkout" and first["throttled_share"] > 0
    assert listed(broker)["free"]["throttled_ms"] == 0
    lines = [line for line in broker.log_text().splitlines() if "a quota delays a client" in line]
    assert len(lines) == 1
    assert all(part in lines[0] for part in ["User:ANONYMOUS", "checkout", "orders", "producer_byte_rate", "wait_ms"])
    user = ("user", "User:ANONYMOUS")
    wait("the metrics follow", lambda: samples(port).get(("millrace_user_throttled_seconds_total", user), 0) > 1)
    assert samples(port)["millrace_user_produced_bytes_total", user] > 2000 * len(RECORD)


def test_the_line_of_a_slow_request_names_user_client_and_topic(make_broker):
    broker = make_broker(settings={"slow.request.log.ms": 1})
    run(broker, "topic", "create", "clicks", "--config", "compression.type=gzip")
    producer = producer_of(broker, "backfill", **{"linger.ms": 200})

    def slow_produce():
        send(producer, "clicks", 0, 900)
        return [line for line in broker.log_text().splitlines() if "slow request" in line and "Produce" in line]

    line = wait("a slow Produce", slow_produce)[0]
    assert all(part in line for part in ['user="User:ANONYMOUS"', 'client_id="backfill"', 'topic="clicks"']), line


def test_a_user_sees_only_their_own_clients_and_the_topics_that_they_may_describe(make_broker, tmp_path):
    site = Secured(make_broker, tmp_path)
    broker = site.broker
    login = client(broker, **{"sasl.username": "alice", "sasl.password": "a"})
    as_alice = command_config(tmp_path, login)
    site.allow("write", "--topic", "t")
    boss = Producer(client(broker, **ADMIN) | {"client.id": "boss"})
    for topic in ("t", "secret"):
        send(boss, topic, 0, 1)
    own = Producer(login | {"client.id": "own"})
    for topic in ("t", "secret"):
        send(own, topic, 0, 1)
    wait_for_audit(site.audit, principal="User:alice", client_id="own", name="secret", allowed=False)
    # A stranger takes no room.
    with connect(broker) as stranger:
        greet(stranger, "stranger")
        assert {row["user"] for row in shown(broker, "client", "list", *site.as_admin)} == {"User:admin", "User:alice"}

    done = completed("client", "list", "--output", "json", "--bootstrap", broker.bootstrap, *as_alice)
    assert "only the clients of your own user" in done.stderr
    seen = {row["client_id"]: row for row in json.loads(done.stdout)}
    assert {row["user"] for row in seen.values()} == {"User:alice"}
    assert seen["own"]["errors"] > 0 and seen["own"]["last_error"]["name"] == "TopicAuthorizationFailed"
    assert not re.search("boss|secret", done.stdout + run(broker, "top", *as_alice))

    site.allow("describe", "--cluster")
    assert busiest(listed(broker, *as_alice)["boss"]) == [("t", 0)]
    assert len(busiest(listed(broker, *site.as_admin)["boss"])) == 2


def test_a_client_that_changes_its_name_all_the_time_takes_bounded_room_and_is_still_counted(make_broker):
    port = free_port()
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{port}", "cores": 1})
    with connect(broker) as connection:
        for number in range(5000):
            greet(connection, f"{number}-" + "é" * 1000)
        names = listed(broker)
    assert len(names) <= 1003 and max(len(name.encode()) for name in names) == 255
    requests = ("millrace_user_requests_total", ("user", "User:ANONYMOUS"))
    wait("all requests are counted", lambda: samples(port).get(requests, 0) >= 5000)


def test_a_node_without_a_quorum_passes_no_list_off_as_whole(make_cluster):
    cluster = make_cluster()
    run(cluster, "rule", "set", "fraud.*", "--max-partitions", 10)
    for node in cluster.nodes[1:]:
        node.kill()
    survivor = ["-b", cluster.bootstrap.split(",")[0]]
    wait("the others are not listed", lambda: "broker " not in completed("client", "list", *survivor).stderr)
    for command in (["client", "list"], ["top"], ["rule", "list"]):
        done = completed(*command, *survivor)
        assert done.returncode == 1 and "quorum" in done.stderr, done
