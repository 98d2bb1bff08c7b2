"""Metrics and health checks over HTTP, and what the service manager is told."""

import contextlib
import json
import re
import resource
import shutil
import signal
import socket
import struct
import subprocess
import time
import urllib.error
import urllib.request

import pytest
from cluster import Cluster
from commands import run
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import BINARY, ROOT, fail_writes_beyond, free_port, suspend
from monitoring import get, samples
from tiering import Store
from timing import limit, wait

RECORDS = 500


@pytest.fixture
def monitored(make_broker):
    port = free_port()
    return make_broker(args=["--admin-listen", f"127.0.0.1:{port}"]), port


def produce(broker, topic, count=RECORDS):
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for n in range(count):
        producer.produce(topic, b"x" * 100, str(n).encode())
    assert producer.flush(30) == 0


def consume(broker, topic, group, count):
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    consumer = Consumer({**settings, "enable.auto.commit": False})
    consumer.subscribe([topic])
    read = 0
    while read < count:
        message = consumer.poll(30)
        assert message and not message.error(), message and message.error()
        read += 1
        consumer.commit(message, asynchronous=False)
    consumer.close()


def commit(broker, group, topic, offset):
    """Commits any offset for partition 0, and returns the error code; clients' libraries refuse
    negative offsets."""
    text = lambda value: struct.pack(">h", len(value)) + value.encode()
    # OffsetCommit 2: of no generation, with the broker's retention, one topic with one partition.
    body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
    body += struct.pack(">i", 1) + text(topic) + struct.pack(">iiqh", 1, 0, offset, -1)
    request = struct.pack(">hhi", 8, 2, 1) + text("test") + body
    with socket.create_connection(("127.0.0.1", broker.port)) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        answer = connection.recv(1000)
    return int.from_bytes(answer[-2:], "big")


def test_a_group_may_commit_any_offset(monitored):
    broker, port = monitored
    produce(broker, "t")
    not_coordinator, odd = 16, 'o"d\\d\n'
    assert commit(broker, odd, "t", 0) == not_coordinator, "nobody has looked for a coordinator yet"
    consume(broker, "t", "g", 1)

    def odd_lags():
        found = samples(port, "/metrics/partitions")
        return [value for key, value in found.items() if key[0] == "millrace_group_lag" and ("group", odd) in key]

    for offset, lags in [(2**63 - 1, [0]), (-(2**63), [])]:
        assert commit(broker, odd, "t", offset) == 0
        assert odd_lags() == lags


def test_metrics_count_what_clients_did(monitored):
    broker, port = monitored
    produce(broker, "t")
    consume(broker, "t", "g", 20)
    found = samples(port)
    assert found["millrace_topic_records_total", ("topic", "t")] == RECORDS
    assert found["millrace_topic_appended_bytes_total", ("topic", "t")] > 100 * RECORDS
    assert found["millrace_topic_read_bytes_total", ("topic", "t")] > 20 * 100
    assert found["millrace_request_duration_seconds_count", ("api", "OffsetCommit")] == 20
    assert found["millrace_shard_up", ("shard", "0")] == found["millrace_shard_up", ("shard", "1")] == 1
    assert found["millrace_cluster_brokers", ("state", "active")] == 1
    of_shards = lambda name, **labels: sum(
        value for key, value in found.items() if key[0] == name and set(labels.items()) <= set(key[1:])
    )
    assert of_shards("millrace_journal_write_duration_seconds_count") > 20
    assert of_shards("millrace_disk_operations_total", kind="write") > 20
    assert of_shards("millrace_disk_written_bytes_total") > 100 * RECORDS
    assert of_shards("millrace_memory_used_bytes", of="recent_batches") > 100 * RECORDS
    assert of_shards("millrace_memory_limit_bytes", of="requests") > 1 << 20
    assert found["process_resident_memory_bytes",] > 5 << 20
    produce(broker, "t")
    assert samples(port)["millrace_topic_records_total", ("topic", "t")] == 2 * RECORDS

    found = samples(port, "/metrics/partitions")
    lags = [value for key, value in found.items() if key[0] == "millrace_group_lag"]
    ends = [v for key, v in found.items() if key[0] == "millrace_partition_high_watermark" and ("topic", "t") in key]
    assert sum(ends) == 2 * RECORDS
    committed = [v for key, v in found.items() if key[0] == "millrace_group_committed_offset"]
    # A partition of which nothing is committed has no lag.
    assert lags and sum(committed) == 20 and sum(lags) <= 2 * RECORDS - 20

    assert broker.stop() == 0
    broker.start()
    assert samples(port)["millrace_topic_records_total", ("topic", "t")] == 0, "it counts from the start"
    produce(broker, "t", 7)
    assert samples(port)["millrace_topic_records_total", ("topic", "t")] == 7


def test_errors_are_counted_by_name(monitored):
    broker, port = monitored
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "allow.auto.create.topics": False})
    consumer.list_topics("not-there", 10)
    labels = (("api", "Metadata"), ("error", "UnknownTopicOrPartition"))
    assert samples(port)["millrace_response_errors_total", *labels] >= 1
    consumer.close()


@pytest.fixture
def monitored_cluster():
    cluster, port = Cluster(start=False), free_port()
    cluster.node(1).settings = {**cluster.node(1).settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    yield cluster, port
    cluster.cleanup()


def test_metrics_show_followers_and_the_way_to_them(monitored_cluster):
    cluster, port = monitored_cluster
    # Node 1 leads, because it is the first replica.
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 2, 3]])])["t"].result(20)
    produce(cluster, "t")
    lag = lambda node: samples(port).get(("millrace_follower_lag", ("node", node)))
    cluster.wait("no follower lags", lambda: lag("2") == lag("3") == 0)
    cluster.node(3).signal(signal.SIGSTOP)
    # A client that bootstraps from the paused node can wait for a minute.
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{cluster.node(1).port}", "acks": 1})
    producer.produce("t", b"x")
    assert producer.flush(30) == 0
    cluster.wait("node 3 lags", lambda: lag("2") == 0 and lag("3") == 1)
    by_partition = samples(port, "/metrics/partitions")
    assert by_partition["millrace_partition_follower_lag", ("node", "3"), ("partition", "0"), ("topic", "t")] == 1
    cluster.node(3).signal(signal.SIGCONT)
    cluster.wait("node 3 has caught up", lambda: lag("3") == 0)
    found = samples(port)
    assert 0 < found["millrace_peer_round_trip_seconds", ("node", "2")] < 1
    assert found["millrace_peer_sent_packets_total", ("node", "2")] > 10
    assert found["millrace_quorum_elections_total",] >= 1


def test_dashboard_and_alerts_use_metrics_that_exist(monitored_cluster, make_broker, tmp_path):
    (cluster, port), tiered_port = monitored_cluster, free_port()
    source = make_broker(settings=Store(tmp_path / "store").settings({"admin.listen": f"127.0.0.1:{tiered_port}"}))
    run(source, "topic", "create", "mirrored", "--config", "remote.storage.enable=true")
    run(cluster, "mirror", "create", "standby", "--from", source.bootstrap, "--all")
    wait("the mirror has metrics", lambda: ("millrace_mirror_problems", ("mirror", "standby")) in samples(port))
    produce(cluster, "t", 1)
    consumer = Consumer({"bootstrap.servers": f"127.0.0.1:{cluster.node(1).port}", "group.id": "g"})
    consumer.list_topics("not-there", 10)
    consumer.close()
    # Every node coordinates one of these groups, and lacks a replica of some partition.
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{cluster.node(1).port}"})
    admin.create_topics([NewTopic("spread", 3, 1)])["spread"].result(20)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition in range(3):
        producer.produce("spread", b"unread", partition=partition)
    assert producer.flush(30) == 0
    for group in "abcdef":
        offsets = ConsumerGroupTopicPartitions(group, [TopicPartition("spread", n, 0) for n in range(3)])
        admin.alter_consumer_group_offsets([offsets])[group].result(30)
    known = {key[0] for path in ["/metrics", "/metrics/partitions"] for key in samples(port, path)}
    # This group has rebalanced, and has lost a record.
    run(source, "topic", "create", "trimmed", "--partitions", 1)
    run(source, "produce", "trimmed", input="read\n")
    run(source, "consume", "trimmed", "--group", "overtaken")
    run(source, "produce", "trimmed", input="lost\n")
    run(source, "topic", "trim", "trimmed", "--partition", 0, "--before", "end")
    known.update(key[0] for key in samples(tiered_port, "/metrics/partitions"))
    while_tiered = {"millrace_tiering_last_backup_age_seconds", "millrace_tiering_remote_bytes"}
    wait("the source has metrics of its store", lambda: known.update(key[0] for key in samples(tiered_port)) or while_tiered <= known)
    folder = ROOT / "scripts" / "observability"
    dashboard = json.loads((folder / "dashboard.json").read_text())
    used = " ".join(target["expr"] for panel in dashboard["panels"] for target in panel["targets"])
    used += (folder / "alerts.yml").read_text()
    names = set(re.findall(r"(?<![\w:])(?:millrace|process)_[a-z_]+", used))
    assert len(names) > 15 and names <= known, names - known
    subprocess.run(["promtool", "check", "rules", folder / "alerts.yml"], check=True)


def test_health_follows_the_disk(monitored):
    broker, port = monitored
    produce(broker, "t", 1)
    assert get(port, "/livez") == (200, "ok\n") and get(port, "/readyz") == (200, "ok\n")
    fail_writes_beyond(broker.process, 0)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "message.timeout.ms": 3000})
    producer.produce("t", b"cannot be written")
    producer.flush(10)
    status, text = get(port, "/livez")
    assert status == 503 and re.search(r"shard \d is offline: .*File too large", text), text
    assert 0 in [v for key, v in samples(port).items() if key[0] == "millrace_shard_up"]


def test_new_partitions_go_to_cores_whose_disk_works(monitored):
    broker, port = monitored
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic("old", 2)])["old"].result(20)
    fail_writes_beyond(broker.process, 0)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("old", b"cannot be written", partition=1)
    # The metrics also show a shard as down that is slow to report.
    wait("the write fails", lambda: " is offline: " in get(port, "/livez")[1])
    producer.purge()
    resource.prlimit(broker.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    up = {key[1]: value for key, value in samples(port).items() if key[0] == "millrace_shard_up"}
    assert sorted(up.values()) == [0, 1], up
    admin.create_topics([NewTopic("new", 4)])["new"].result(20)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for partition in range(4):
        producer.produce("new", b"x", partition=partition)
    assert producer.flush(10) == 0


def test_one_address_cannot_keep_out_others(monitored):
    broker, port = monitored
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(socket.create_connection(("127.0.0.1", port), 10)) for _ in range(64)]
        other = stack.enter_context(socket.create_connection(("127.0.0.1", port), 10, ("127.0.0.2", 0)))
        other.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
        assert b" 200 OK" in other.recv(1000)
        assert idle[-1].recv(1) == b"", "it is closed"
    wait("the log says why", lambda: "and 16 from 127.0.0.1" in broker.log_text())


def test_other_paths_and_methods_are_refused(monitored):
    _, port = monitored
    assert get(port, "/other")[0] == 404
    with pytest.raises(urllib.error.HTTPError, match="405"):
        urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", data=b"x", timeout=10)


# Where tests share a network, any other test's broker may take the default address and give it up.
@pytest.mark.alone
def test_an_address_in_use_is_refused_only_if_it_was_chosen(make_broker, tmp_path):
    with contextlib.ExitStack() as stack:
        # The user's own broker may have it already.
        with contextlib.suppress(OSError):
            stack.enter_context(socket.create_server(("127.0.0.1", 9644)))
        broker = make_broker(args=[])
        assert "another process uses their address" in broker.log_text()
        folder = tmp_path / "data"
        command = [BINARY, "serve", "--data-dir", folder, "--kafka-listen", "127.0.0.1:0"]
        done = subprocess.run([*command, "--admin-listen", "127.0.0.1:9644"], capture_output=True, text=True, timeout=30)
    assert done.returncode == 1 and "--admin-listen" in done.stderr and not folder.exists(), done.stderr


def test_the_service_manager_is_told_of_start_and_stop(make_broker, tmp_path):
    path = tmp_path / "notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(path))
        manager.settimeout(20)
        broker = make_broker(env={"NOTIFY_SOCKET": str(path)})
        assert manager.recv(100).strip() == b"READY=1"
        began = time.monotonic()
        assert broker.stop() == 0
        assert manager.recv(100).strip() == b"STOPPING=1" and time.monotonic() - began < 20


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze")
def test_the_service_file_is_valid(tmp_path):
    text = (ROOT / "scripts" / "deploy" / "millrace.service").read_text()
    unit = tmp_path / "millrace.service"
    unit.write_text(text.replace("/usr/local/bin/millrace", str(BINARY)).replace("User=millrace", "User=root"))
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True)
    assert done.returncode == 0 and str(unit.name) not in done.stderr, done.stderr


def test_pauses_of_the_broker_are_listed(monitored):
    broker, port = monitored
    suspend(broker.process)
    time.sleep(0.4)
    broker.process.send_signal(signal.SIGCONT)

    def pauses_ms():
        return map(int, re.findall(r"^[\d.]+ s ago  shard 0  pause of (\d+) ms$", get(port, "/delays")[1], re.M))

    # A busy machine causes shorter ones, which may be listed before this one is.
    wait("the pause is listed", lambda: any(ms >= 250 for ms in pauses_ms()), limit(5))
