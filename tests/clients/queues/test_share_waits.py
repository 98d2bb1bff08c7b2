"""The backoff and the delay of share groups with stock workers, and how waiting and given-up jobs are shown. The
simulation checks the times."""

import json
import re
import shlex
import subprocess
import sys
import time

import pytest
from commands import millrace, run, shown
from confluent_kafka import Producer
from conftest import ROOT
from console_cluster import ConsoleCluster
from faults import Program, start_cluster
from group_requests import GroupClient
from kafka_tools import JAVA, TOOLS, needs_java
from monitoring import samples
from share_requests import ACCEPT, REJECT, RELEASE, SETTINGS, Queue
from transaction_requests import OK, wait

HOUR_MS = 3_600_000
GUIDE = ROOT / "docs/guides/groups.md"
FAILING_WORKER = """
import sys
from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, group, topic = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
consumer.subscribe([topic])
while True:
    for message in consumer.poll(1):
        if not message.error():
            consumer.acknowledge(message, AcknowledgeType.RELEASE)
"""
CLOSING_WORKER = """
import sys
from confluent_kafka import AcknowledgeType, ShareConsumer

bootstrap, group, topic = sys.argv[1:]
consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"})
consumer.subscribe([topic])
while not (messages := [message for message in consumer.poll(1) if not message.error()]):
    pass
consumer.acknowledge(messages[0], AcknowledgeType.ACCEPT)
consumer.close()
"""


def counts(delayed=0, in_backoff=0, given_up=0, rejected=0, expired=0):
    return {"delayed": delayed, "in_backoff": in_backoff, "given_up": given_up, "rejected": rejected, "expired": expired}


def describe(queue, *options):
    return millrace("group", "describe", queue.group, "--bootstrap", queue.bootstrap, *options)


def jobs(queue):
    return json.loads(describe(queue, "--output", "json")[0])["jobs"]


@pytest.mark.parametrize("client", ["librdkafka", pytest.param("java", marks=needs_java)])
def test_the_jobs_of_a_stock_worker_wait_for_the_delay_and_then_for_the_backoff(make_cluster, client):
    cluster = start_cluster(make_cluster, 1, SETTINGS)
    queue = Queue(cluster.bootstrap, share_delivery_delay_ms=HOUR_MS, share_retry_backoff_ms=HOUR_MS).assigned()
    cluster.clients.append(queue)
    queue.add(3)
    commands = {
        "librdkafka": [sys.executable, "-c", FAILING_WORKER, cluster.bootstrap, queue.group, queue.topic],
        "java": [*JAVA, TOOLS + "consumer.ConsoleShareConsumer", "--bootstrap-server", cluster.bootstrap,
                 "--group", queue.group, "--topic", queue.topic, "--release"],
    }
    worker = Program(cluster, client, *commands[client])
    worker.wait("the jobs are delayed", lambda: jobs(queue) == counts(delayed=3))
    queue.configure(share_delivery_delay_ms=0)
    worker.wait("the jobs are in backoff", lambda: jobs(queue) == counts(in_backoff=3))
    queue.configure(share_retry_backoff_ms=10)
    worker.wait("the jobs are given up", lambda: jobs(queue) == counts(given_up=3))
    text, warnings = describe(queue)
    assert b"jobs: 0 delayed, 0 in backoff, 3 given up" in text
    assert "has given up 3 of the jobs" in warnings
    assert "gives up records" in cluster.node(1).log_text()


@pytest.mark.parametrize("client", ["librdkafka", pytest.param("java", marks=needs_java)])
def test_a_stock_worker_that_closes_puts_no_job_into_backoff(make_cluster, client):
    cluster = start_cluster(make_cluster, 1, SETTINGS)
    queue = Queue(cluster.bootstrap, share_retry_backoff_ms=HOUR_MS).assigned()
    cluster.clients.append(queue)
    queue.add(3)
    commands = {
        "librdkafka": [sys.executable, "-c", CLOSING_WORKER, cluster.bootstrap, queue.group, queue.topic],
        "java": [*JAVA, TOOLS + "consumer.ConsoleShareConsumer", "--bootstrap-server", cluster.bootstrap,
                 "--group", queue.group, "--topic", queue.topic, "--max-messages", "1"],
    }
    subprocess.run(commands[client], check=True, timeout=120)
    assert jobs(queue) == counts()
    assert queue.worker().take() == [(1, 2, 2)]


def test_a_restart_of_the_only_broker_neither_ends_a_backoff_nor_begins_one(make_broker):
    broker = make_broker(settings=SETTINGS)
    queue = Queue(broker.bootstrap, share_retry_backoff_ms=HOUR_MS).assigned()
    queue.add(3)
    worker = queue.worker()
    assert worker.take() == [(0, 2, 1)]
    assert worker.acknowledge((0, 0, RELEASE)) == OK
    assert broker.stop() == 0
    queue.client.close()
    broker.start()
    queue.client = GroupClient(broker.bootstrap)
    assert queue.worker().take() == [(1, 2, 1)]
    assert jobs(queue) == counts(in_backoff=1)
    queue.close()


def test_a_new_group_gets_the_jobs_that_are_not_due_yet(make_cluster):
    cluster = start_cluster(make_cluster, 1, SETTINGS)
    queue = Queue(cluster.bootstrap, share_auto_offset_reset="latest", share_delivery_delay_ms=HOUR_MS).assigned()
    cluster.clients.append(queue)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for age_ms in (2 * HOUR_MS, HOUR_MS // 2, 0):
        producer.produce(queue.topic, b"job", timestamp=int(time.time() * 1000) - age_ms)
        assert producer.flush(30) == 0
    worker = queue.worker()
    wait("the jobs are delayed", lambda: worker.take(wait_ms=100) == [] and jobs(queue) == counts(delayed=2))
    queue.configure(share_delivery_delay_ms=0)
    assert worker.take() == [(1, 2, 1)]


@pytest.fixture
def consoles():
    cluster = ConsoleCluster(SETTINGS)
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.cleanup()


@pytest.mark.parametrize("hidden", ["GROUP", "TOPIC"])
def test_the_console_shows_the_jobs_of_another_node_to_those_who_may_describe_them(consoles, hidden):
    queue = Queue(consoles.bootstrap, share_delivery_count_limit=2)
    consoles.clients.append(queue)
    consoles.command("reassign", f"{queue.topic}-0", "--to", "2")
    worker = queue.assigned().worker()
    queue.add(1)
    for delivery in (1, 2):
        assert worker.take() == [(0, 0, delivery)]
        assert worker.acknowledge((0, 0, RELEASE)) == OK
    millrace("config", "set", "topic", queue.topic, "retention.ms=7d", "-b", f"127.0.0.1:{worker.port}")
    millrace("config", "set", "group", queue.group, "share.delivery.delay.ms=8d", "-b", f"127.0.0.1:{worker.port}")
    wait("the leader has the delay", lambda: "may expire before" in describe(queue)[1])
    queue.add(5)
    assert worker.take(wait_ms=500) == []

    group = consoles.until("group", lambda group: group["jobs"] == counts(delayed=5, given_up=1), id=queue.group)
    problems = [warning for warning in group["warnings"] if queue.group in warning]
    assert len(problems) == 2
    consoles.until("overview", lambda overview: set(problems) <= set(overview["problems"]))
    assert set(problems) <= set(consoles.command("status").splitlines())
    waiting = [value for key, value in samples(consoles.admin_ports[2]).items() if "share_waiting_records" in str(key)]
    assert sorted(waiting) == [0, 5]
    assert "may expire before" in consoles.node(2).log_text()

    consoles.limit(hidden, queue.group if hidden == "GROUP" else queue.topic)
    consoles.until("overview", lambda overview: queue.group not in json.dumps(overview))
    wait("the status hides it too", lambda: queue.group not in consoles.command("status", "--output", "json"))


def test_rejected_and_deleted_jobs_are_counted_and_shown(consoles):
    queue = Queue(consoles.bootstrap, share_retry_backoff_ms=HOUR_MS)
    consoles.clients.append(queue)
    consoles.command("reassign", f"{queue.topic}-0", "--to", "2")
    worker = queue.assigned().worker()
    queue.add(4)
    assert worker.take() == [(0, 3, 1)]
    assert worker.acknowledge((0, 3, REJECT, RELEASE, ACCEPT, REJECT)) == OK
    queue.add(5)
    millrace("topic", "trim", queue.topic, "--partition", "0", "--before", "6", "-b", queue.bootstrap)

    group = consoles.until("group", lambda group: group["jobs"] == counts(rejected=2, expired=3), id=queue.group)
    text, warnings = describe(queue)
    assert b"0 given up, 2 rejected, 3 expired" in text
    for problem in ("have rejected 2 of the jobs", f"3 of the jobs in {queue.topic} were deleted"):
        assert problem in warnings and problem in str(group["warnings"])
        consoles.until("overview", lambda overview, problem=problem: problem in str(overview["problems"]))
    found = samples(consoles.admin_ports[2])
    for name, count in (("share_discarded_records", 2), ("share_deleted_records", 3)):
        assert [value for key, value in found.items() if name in str(key)] == [count]
    assert "workers reject records" in consoles.node(2).log_text()
    assert "deleted before a share group had finished them" in consoles.node(2).log_text()
    assert worker.take() == [(6, 8, 1)]


def test_the_settings_of_the_guide_are_taken_and_values_out_of_range_are_refused(make_broker):
    broker = make_broker()
    for command in re.findall(r"^millrace (config set group \w+ share\..*)", GUIDE.read_text(), re.MULTILINE):
        run(broker, *shlex.split(command, comments=True))
    values = {entry["name"]: entry["value"] for entry in shown(broker, "config", "get", "group", "workers")}
    assert values["share.retry.backoff.ms"] == "5000"
    for name in ("share.retry.backoff.ms", "share.retry.backoff.max.ms", "share.delivery.delay.ms"):
        for value in ("-1", "31d", "soon"):
            assert name in run(broker, "config", "set", "group", "workers", f"{name}={value}", code=1)
