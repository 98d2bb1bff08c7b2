"""The commands of `millrace` that are clients: topics, records, groups, settings, and the state of a
cluster. They share topics and groups with librdkafka."""

import contextlib
import json
import signal
import socket
import subprocess
import sys
import threading
import time

import pytest
from clients import consumer
from commands import run, shown, start
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from conftest import BINARY, free_port, suspend
from frames import answer, connect, request, text
from timing import limit, wait


def test_topics_are_created_shown_changed_and_deleted(broker):
    run(broker, "topic", "create", "orders", "--partitions", 2, "--replicas", 1, "--config", "retention.ms=86400000")
    assert "already exists" in run(broker, "topic", "create", "orders", "--partitions", 2, code=1)
    assert "orders" in run(broker, "topic", "list")
    listed = {"name": "orders", "partitions": 2, "replicas": 1, "offline": 0}
    assert listed in shown(broker, "topic", "list")
    run(broker, "produce", "orders", "--partition", 1, input="a\nb\nc\n")
    run(broker, "topic", "trim", "orders", "--partition", 1, "--before", 2)
    described = shown(broker, "topic", "describe", "orders")
    ends = [(0, 0), (2, 3)]
    assert described == {
        "name": "orders",
        "partitions": [
            {"partition": n, "leader": 0, "replicas": [0], "isr": [0], "start_offset": start, "end_offset": end}
            for n, (start, end) in enumerate(ends)
        ],
        "settings": {"retention.ms": "86400000"},
        "durability": {
            "level": "flushed",
            "promise": "acknowledged once flushed to disk; survives kill -9 and a power failure",
        },
    }
    assert run(broker, "consume", "orders") == "c\n"
    assert "does not have this offset" in run(broker, "topic", "trim", "orders", "--partition", 1, "--before", 9, code=1)
    run(broker, "topic", "add-partitions", "orders", "--partitions", 5)
    assert len(shown(broker, "topic", "describe", "orders")["partitions"]) == 5
    assert "5" in run(broker, "topic", "add-partitions", "orders", "--partitions", 5, code=1)
    run(broker, "topic", "delete", "orders")
    for command in (["topic", "describe"], ["topic", "delete"], ["consume"], ["produce"]):
        assert "topic orders does not exist" in run(broker, *command, "orders", code=1)


def test_settings_are_changed_and_returned_to_their_defaults(broker):
    run(broker, "topic", "create", "settled", "--partitions", 1)

    def setting(name):
        return next(s for s in shown(broker, "config", "get", "topic", "settled") if s["name"] == name)

    before = setting("retention.ms")
    assert before["source"] == "default"
    run(broker, "config", "set", "topic", "settled", "retention.ms=1234567", "max.message.bytes=2000")
    assert setting("retention.ms")["value"] == "1234567" and setting("max.message.bytes")["source"] == "topic"
    assert "retention.ms" in run(broker, "config", "set", "topic", "settled", "retension.ms=1", code=1)
    run(broker, "topic", "create", "other", "--partitions", 1, "--config", "max.message.bytes=2000")
    difference = {"name": "retention.ms", "value": "1234567", "other": before["value"]}
    assert shown(broker, "config", "diff", "topic", "settled", "other") == [difference]
    # A batch that is larger than the topic takes is split.
    run(broker, "produce", "settled", input="".join(f"{n:0100}\n" for n in range(500)))
    assert run(broker, "consume", "settled").split() == [f"{n:0100}" for n in range(500)]
    assert "max.message.bytes" in run(broker, "produce", "settled", input="x" * 3000, code=1)
    run(broker, "config", "unset", "topic", "settled", "retention.ms", "max.message.bytes")
    assert setting("retention.ms") == before
    assert any(s["name"] == "num.partitions" for s in shown(broker, "config", "get", "broker", 0))
    assert "has no setting retntion.ms" in run(broker, "config", "unset", "topic", "settled", "retntion.ms", code=1)
    assert "topic nix does not exist" in run(broker, "config", "get", "topic", "nix", code=1)
    assert "no broker 7" in run(broker, "config", "get", "broker", 7, code=1)


def test_records_are_those_of_other_clients(broker):
    """Keys go to the partitions that Java's clients choose, which librdkafka calls murmur2_random."""
    names = ["by-millrace", "by-librdkafka"]
    for name in names:
        run(broker, "topic", "create", name, "--partitions", 7)
    keys = ["", "é", *(f"key-{n}" for n in range(300))]
    options = ["--key-separator", r"\t", "--header", "from=here", "--null-as", "NULL"]
    run(broker, "produce", "by-millrace", *options, input="".join(f"{key}\t{n}\n" for n, key in enumerate(keys)) + "gone\tNULL")
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        producer = Producer(
            {"bootstrap.servers": broker.bootstrap, "partitioner": "murmur2_random", "compression.type": codec, "linger.ms": 50}
        )
        for n, key in enumerate(keys):
            producer.produce("by-librdkafka", str(n), key, headers={"from": "there"})
        assert producer.flush(30) == 0
    printed = [run(broker, "consume", name, "--format", r"%k=%p %v\n").splitlines() for name in names]
    assert sorted(printed[0]) == sorted([*set(printed[1]), next(line for line in printed[0] if line.startswith("gone="))])
    assert len(printed[1]) == 5 * len(keys)
    with consumer(broker, "by-millrace", "python") as python:
        found = [python.poll(10) for _ in range(len(keys) + 1)]
    assert {m.headers()[0] for m in found} == {("from", b"here")}
    assert {m.key().decode(): m.value() for m in found} == {**{k: b"%d" % n for n, k in enumerate(keys)}, "gone": None}
    first = json.loads(run(broker, "consume", "by-librdkafka", "--output", "json", "--max-messages", 1))
    assert first["headers"] == [{"key": "from", "value": "there"}]
    assert keys[int(first["value"])] == first["key"] and first["timestamp"] > 1_600_000_000_000


def test_bytes_that_are_no_text_are_base64_in_json(broker):
    run(broker, "topic", "create", "bytes", "--partitions", 1)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("bytes", b"\xff\xfe", "k")
    assert producer.flush(30) == 0
    record = json.loads(run(broker, "consume", "bytes", "--output", "json"))
    assert (record["key"], record["value"], record["value_base64"]) == ("k", None, "//4=")


def test_places_to_begin_at(broker):
    # The records are old.
    run(broker, "topic", "create", "places", "--partitions", 1, "--config", "retention.ms=-1")
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for n in range(5):
        producer.produce("places", str(n), timestamp=1_700_000_000_000 + 1000 * n)
    assert producer.flush(30) == 0
    for place, first in [("beginning", 0), ("end", 5), ("3", 3), ("99", 5), ("2023-11-14T22:13:21.5Z", 2)]:
        printed = run(broker, "consume", "places", "--from", place).split()
        assert printed == [str(n) for n in range(first, 5)], place
    process = start(broker, "consume", "places", "--from", "yesterday")
    assert "2026-01-31T12:00:00Z" in process.communicate(timeout=30)[1] and process.returncode == 2


def test_an_end_of_the_reader_or_a_signal_is_no_failure(broker):
    run(broker, "topic", "create", "endless", "--partitions", 3)
    run(broker, "produce", "endless", input="line\n" * 200_000)
    # While it prints, and while it waits for records.
    for options in ([], ["--follow"], ["--follow", "--from", "end"]):
        process = start(broker, "consume", "endless", *options)
        if "end" not in options:
            assert process.stdout.readline() == "line\n"
        process.stdout.close()
        assert (process.wait(30), process.stderr.read()) == (0, ""), options
    for number in (signal.SIGINT, signal.SIGTERM):
        process = start(broker, "consume", "endless", "--follow", "--max-messages", 1_000_000, "--group", f"signal-{number}")
        assert process.stdout.readline() == "line\n"
        process.send_signal(number)
        printed = process.stdout.read()
        assert (process.wait(30), process.stderr.read()) == (0, "")
        committed = shown(broker, "group", "describe", f"signal-{number}")["partitions"]
        assert sum(p["committed_offset"] for p in committed) == 1 + printed.count("line\n")


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_group_is_shared_with_another_client(broker, assignor):
    topic = group = f"shared-{assignor}"
    run(broker, "topic", "create", topic, "--partitions", 4)
    with consumer(broker, topic, group, **{"partition.assignment.strategy": assignor}) as python:
        wait("all partitions", lambda: python.poll(0.1) is None and len(python.assignment()) == 4)
        process = start(broker, "consume", topic, "--group", group, "--follow", "--format", r"%p %v\n")
        wait("half of them", lambda: python.poll(0.1) is None and len(python.assignment()) == 2)
        theirs = {p.partition for p in python.assignment()}

        def owners():
            described = shown(broker, "group", "describe", group)
            assert described["assignor"] == assignor or described["state"] != "Stable"
            return {p["partition"]: p["member"] for p in described["partitions"] if p["member"]}

        wait("the other half", lambda: python.poll(0.1) is None and len(owners()) == 4)
        for partition in range(4):
            run(broker, "produce", topic, "--partition", partition, input=f"to-{partition}\n")
        found = [python.poll(20) for _ in range(2)]
        assert {(m.partition(), m.value().decode()) for m in found} == {(p, f"to-{p}") for p in theirs}
        lines = sorted(process.stdout.readline() for _ in range(2))
        assert lines == [f"{p} to-{p}\n" for p in range(4) if p not in theirs]
        assert "has members" in run(broker, "group", "seek", group, "--topic", topic, "--to", "beginning", code=1)
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0
        wait("all again", lambda: python.poll(0.1) is None and len(python.assignment()) == 4)
    described = shown(broker, "group", "describe", group)
    assert (described["state"], described["members"]) == ("Empty", [])
    assert [(p["committed_offset"], p["log_end_offset"], p["lag"]) for p in described["partitions"]] == [(1, 1, 0)] * 4


def test_a_member_whose_output_is_read_slowly_commits_what_it_has_printed(broker):
    run(broker, "topic", "create", "slow", "--partitions", 1)
    run(broker, "produce", "slow", input="line\n" * 200_000)
    process = start(broker, "consume", "slow", "--group", "slow")
    assert process.stdout.readline() == "line\n"

    def described():
        group = shown(broker, "group", "describe", "slow")
        return group["partitions"][0]["committed_offset"], group["members"]

    wait("a commit, though nobody reads", lambda: described()[0])
    offset, (member,) = described()
    assert offset < 200_000
    # The coordinator gives it up, as after a long pause.
    with connect(broker) as connection:
        connection.sendall(request(13, 0, text("slow") + text(member["member"])))
        assert answer(connection)[4:] == b"\0\0"
    assert process.stdout.read().count("line\n") == 200_000 - 1
    assert (process.wait(30), process.stderr.read()) == (0, "")
    assert described() == (200_000, [])


def test_groups_are_moved_and_deleted(broker):
    run(broker, "topic", "create", "moved", "--partitions", 1)
    run(broker, "produce", "moved", input="a\nb\nc\n")
    consume = ["consume", "moved", "--group", "mover"]
    assert run(broker, *consume, "--max-messages", 2) == "a\nb\n"
    assert run(broker, *consume) == "c\n"
    assert run(broker, *consume) == ""
    run(broker, "group", "seek", "mover", "--topic", "moved", "--to", 1)
    (partition,) = shown(broker, "group", "describe", "mover")["partitions"]
    assert partition.pop("age_ms") > 0
    assert partition == {
        "topic": "moved", "partition": 0, "committed_offset": 1, "log_end_offset": 3, "lag": 2, "member": None,
    }
    assert run(broker, *consume) == "b\nc\n"
    assert {"group": "mover", "state": "Empty", "protocol_type": "consumer"} in shown(broker, "group", "list")
    run(broker, "group", "delete", "mover")
    assert "no such group" in run(broker, "group", "describe", "mover", code=1)
    assert "no such group" in run(broker, "group", "delete", "mover", code=1)


def test_nothing_is_lost_or_doubled_when_the_broker_is_killed(make_broker):
    broker = make_broker()
    run(broker, "topic", "create", "lines", "--partitions", 1)
    consume = ["consume", "lines", "--follow", "--max-messages", 300_000]
    readers = [start(broker, *consume, *options) for options in ([], ["--group", "readers"])]
    writer = start(broker, "produce", "lines")
    printed = [[], []]
    reading = [threading.Thread(target=lines.extend, args=(r.stdout,)) for lines, r in zip(printed, readers)]
    for thread in reading:
        thread.start()
    for part in range(3):
        writer.stdin.write("".join(f"{n}\n" for n in range(part * 100_000, (part + 1) * 100_000)))
        if part < 2:
            # A reader that finds no broker at its start gives up.
            while not all(printed) and all(reader.poll() is None for reader in readers):
                time.sleep(0.01)
            broker.kill()
            broker.start()
    writer.stdin.close()
    assert writer.wait(60) == 0, writer.stderr.read()
    for lines, thread, reader in zip(printed, reading, readers):
        thread.join(60)
        assert lines == [f"{n}\n" for n in range(300_000)]
        assert (reader.wait(30), reader.stderr.read()) == (0, "")


def test_a_silent_leader_is_given_up_for_the_next_one(make_cluster):
    cluster = make_cluster()
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[3, 1, 2]])])["t"].result(20)
    cluster.wait_in_sync("t")
    process = start(cluster, "produce", "t")
    process.stdin.write("before\n")
    process.stdin.flush()
    wait("the first record", lambda: run(cluster, "consume", "t") == "before\n")
    cluster.node(3).signal(signal.SIGSTOP)
    _, error = process.communicate("after\n", timeout=50)
    assert process.returncode == 0, error
    assert run(cluster, "consume", "t") == "before\nafter\n"


STOPS_POLLING = """
import sys
from confluent_kafka import Consumer
bootstrap, topic, group = sys.argv[1:]
timeouts = {"heartbeat.interval.ms": 500, "session.timeout.ms": 6000, "max.poll.interval.ms": 6000}
consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "enable.auto.commit": False, **timeouts})
consumer.subscribe([topic])
while not consumer.assignment():
    consumer.poll(0.1)
print("assigned", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def member_that_stops_polling(broker, topic, group):
    """It has a process of its own, because librdkafka can block for ever when it closes such a member."""
    command = [sys.executable, "-c", STOPS_POLLING, broker.bootstrap, topic, group]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as member:
        try:
            assert member.stdout.readline() == "assigned\n"
            yield
        finally:
            member.kill()


def test_a_member_that_joins_leaves_a_silent_coordinator_for_the_next_one(make_cluster):
    cluster = make_cluster()
    cluster.create("t", 3)
    run(cluster, "produce", "t", "--partition", 0, input="x\n")
    admin = cluster.admin()
    with member_that_stops_polling(cluster, "t", "g"):
        coordinator = admin.describe_consumer_groups(["g"])["g"].result(20).coordinator.id
        # The coordinator waits for the other member, which does not poll.
        process = start(cluster, "consume", "t", "--group", "g", "--follow")
        time.sleep(1)
        cluster.node(coordinator).signal(signal.SIGSTOP)
        began = time.monotonic()
        assert process.stdout.readline() == "x\n"
        assert time.monotonic() - began < limit(40)
        process.kill()
        cluster.node(coordinator).signal(signal.SIGCONT)


def test_what_is_no_broker_gives_one_clear_line():
    class Address:
        bootstrap = "127.0.0.1:1"

    assert "cannot be reached" in run(Address, "topic", "list", code=1)
    for address, text in [("127.0.0.1", "HOST:PORT"), ("127.0.0.1:http", "port")]:
        Address.bootstrap = address
        assert text in run(Address, "consume", "any", code=1)
    with socket.create_server(("127.0.0.1", 0)) as other:

        def answer():
            for greeting in (b"HTTP/1.1 400 Bad Request\r\n\r\n", b""):
                client, _ = other.accept()
                client.recv(100)
                client.sendall(greeting)
                client.close()

        threading.Thread(target=answer, daemon=True).start()
        Address.bootstrap = f"127.0.0.1:{other.getsockname()[1]}"
        for _ in range(2):
            assert "does not answer as a Kafka broker" in run(Address, "topic", "list", code=1)


def test_a_paused_broker_and_other_clients_are_told_what_is_wrong(make_broker, tmp_path):
    broker = make_broker()
    with socket.create_connection(("127.0.0.1", broker.port)) as browser:
        browser.sendall(b"GET / HTTP/1.1\r\n\r\n")
        assert browser.recv(100) == b""
    wait("the log says what it was", lambda: "the client speaks HTTP" in broker.log_text())
    suspend(broker.process)
    assert "may be paused or overloaded" in run(broker, "topic", "list", code=1)
    broker.process.send_signal(signal.SIGCONT)
    for command, arguments, text in [("issue", ("--node-id", "1"), "init-ca"), ("init-ca", (), None), ("init-ca", (), "there already")]:
        done = subprocess.run([BINARY, "cluster", command, *arguments], cwd=tmp_path, capture_output=True, text=True)
        assert text in done.stderr if text else done.returncode == 0, done


def test_a_support_bundle_has_no_secrets(make_broker, tmp_path):
    port = free_port()
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{port}"})
    run(broker, "topic", "create", "orders")
    run(broker, "group", "seek", "red\x1b[31m", "--topic", "orders", "--to", "end")
    login = tmp_path / "client.properties"
    login.write_text("security.protocol=PLAINTEXT\nsasl.password=hidden\n")
    bundle = tmp_path / "bundle.txt"
    run(broker, "support-bundle", "--to", bundle, "--admin", f"http://127.0.0.1:{port}", "--command-config", login)
    text = bundle.read_text()
    for part in ["===== millrace doctor\nok ", "===== millrace tune check\n", "===== millrace cluster status\n", "millrace_connections",
                 'topic="orders"', "readyz\nok"]:
        assert part in text, part
    assert "not available" not in text and "hidden" not in text
    assert "red\\u001b[31m" in text and "\x1b" not in text
    assert bundle.stat().st_mode & 0o077 == 0


def test_status_says_whether_anything_is_offline(make_cluster):
    cluster = make_cluster()
    cluster.create("replicated", partitions=3)
    cluster.create("single", partitions=3, replicas=1)
    cluster.create("__internal", partitions=20)
    cluster.wait_in_sync("__internal")
    cluster.wait_in_sync("replicated")
    status = shown(cluster, "cluster", "status")
    assert [n["address"] for n in status["nodes"]] == [f"127.0.0.1:{n.port}" for n in cluster.nodes]
    assert (status["under_replicated"], status["offline"], status["degraded"]) == (0, 0, [])
    watcher = start(cluster, "cluster", "status", "--watch")
    # Records go to the leaders, wherever they are.
    run(cluster, "produce", "replicated", "--key-separator", ":", input="".join(f"{n}:{n}\n" for n in range(100)))
    cluster.node(3).kill()

    def degraded():
        process = start(cluster, "cluster", "status", "--output", "json")
        status = json.loads(process.communicate(timeout=60)[0])
        return process.returncode == 3 and status["nodes"][2]["address"] is None and status["offline"] == 1

    cluster.wait("node 3 is down", degraded)
    assert sorted(map(int, run(cluster, "consume", "replicated").split())) == list(range(100))
    run(cluster, "produce", "replicated", input="after\n")
    offline = [p for p in shown(cluster, "topic", "describe", "single")["partitions"] if p["leader"] is None]
    assert [(p["replicas"], p["end_offset"]) for p in offline] == [([3], None)]
    named = f"offline: single-{offline[0]['partition']}, until one of these nodes starts: 3\n"
    watched = iter(watcher.stdout.readline, "")
    assert named in watched, "the change was not shown"
    assert next(line for line in watched if line.startswith("under-replicated: ")).startswith("under-replicated: replicated-")
    watcher.kill()
    watcher.communicate()
    assert "has no leader" in run(cluster, "consume", "single", code=1)


def test_completions_know_the_commands():
    for shell in ("bash", "zsh", "fish"):
        script = subprocess.run([BINARY, "completions", shell], capture_output=True, text=True, check=True).stdout
        assert "add-partitions" in script and "max-messages" in script


def test_partitions_are_moved_between_cores(broker):
    run(broker, "topic", "create", "cores", "--partitions", 4)

    def places():
        listed = shown(broker, "core", "list")
        return {p["partition"]: core["core"] for core in listed for p in core["partitions"] if p["topic"] == "cores"}

    before = places()
    assert set(before) == {0, 1, 2, 3} and set(before.values()) == {0, 1}
    run(broker, "produce", "cores", "--partition", 2, input="a\nb\n")
    for _ in range(2):
        to = 1 - places()[2]
        assert f"cores-2 is on core {to} of broker 0" in run(broker, "core", "move", "cores-2", "--to", to)
        assert places() == {**before, 2: to}
    assert run(broker, "consume", "cores", "--partition", 2) == "a\nb\n"
    assert "there is no core 7" in run(broker, "core", "move", "cores-2", "--to", 7, code=1)
    assert "no partition 9" in run(broker, "core", "move", "cores-9", "--to", 0, code=1)
