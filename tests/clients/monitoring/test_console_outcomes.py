"""The console marks records of aborted and open transactions."""

import time

import pytest
from browser import console_tab, needs_chromium
from commands import millrace
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from console_cluster import ConsoleCluster
from conftest import free_port
from playwright.sync_api import expect

# The open transaction keeps the last stable offset below the last two.
EXPECTED = [("undone", "aborted"), ("done", None), ("pending", "open"), ("plain", None), ("undone later", "aborted"),
            ("done later", None)]
SETTINGS = {"transaction.state.log.num.partitions": 1}


def write(bootstrap):
    """Returns the producers, which keep a transaction open."""
    def begin(producer, value):
        producer.begin_transaction()
        producer.produce("t", value)
        assert producer.flush(60) == 0

    shop, slow = (Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "retry.backoff.ms": 20,
                            "transaction.timeout.ms": 600_000}) for name in ("shop", "slow"))
    for producer in (shop, slow):
        producer.init_transactions(60)
        producer.list_topics("t", timeout=30)
    for suffix in ("", " later"):
        begin(shop, f"undone{suffix}")
        shop.abort_transaction(60)
        begin(shop, f"done{suffix}")
        shop.commit_transaction(60)
        if not suffix:
            begin(slow, "pending")
            millrace("produce", "t", "--bootstrap", bootstrap, input=b"plain\n")
    return shop, slow


def marks(page):
    return [(record["value"], record.get("transaction")) for record in page["records"]]


@pytest.fixture
def cluster():
    cluster = ConsoleCluster(SETTINGS)
    yield cluster
    cluster.cleanup()


def create_and_write(cluster):
    """Node 1 leads the topic."""
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 3]])])["t"].result(30)
    return write(cluster.bootstrap)


def wait_for(cluster, at, expected):
    """A marker is written after its producer has got the response."""
    cluster.until("browse", lambda page: marks(page) == expected, at, topic="t")


def test_every_route_marks_them_on_the_leader_and_on_another_node(cluster):
    cluster.start_all()
    _, slow = create_and_write(cluster)
    for at in (1, 2):
        wait_for(cluster, at, EXPECTED)
        assert marks(cluster.get("browse", at, topic="t", offset=0)) == EXPECTED
        assert marks(cluster.get("records", at, topic="t", partition=0, offset=0)) == EXPECTED
        assert marks(cluster.get("search", at, topic="t", text="n")) == EXPECTED
        assert marks(cluster.get("browse", at, topic="t", isolation="read_committed")) == [("done", None)]
    slow.abort_transaction(60)
    cluster.until("browse", lambda page: ("pending", "aborted") in marks(page), topic="t")


@needs_chromium
def test_the_page_shows_the_marks(make_broker):
    port = free_port()
    broker = make_broker(settings={**SETTINGS, "admin.listen": f"127.0.0.1:{port}"})
    millrace("topic", "create", "t", "--partitions", 1, "--bootstrap", broker.bootstrap)
    _producers = write(broker.bootstrap)
    with console_tab(port) as tab:
        route = f"{tab.origin}/console/browse?topic=t"
        deadline = time.monotonic() + 60
        while (found := marks(tab.page.request.get(route).json())) != EXPECTED:
            assert time.monotonic() < deadline, found
            tab.page.wait_for_timeout(100)
        tab.open("#/topic/records?name=t&from=oldest")
        expect(tab.page.locator(".record:has(.badge) .value")).to_have_text(["undone", "pending", "undone later"])
        expect(tab.page.locator(".record .badge")).to_have_text(["aborted", "not yet committed", "aborted"])
