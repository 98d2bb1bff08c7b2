"""The console: its page in headless Chromium, and the records that it shows."""

import json
import re
import time
import urllib.error
import urllib.request

import pytest
from browser import console_tab, needs_chromium
from confluent_kafka import Producer
from conftest import VERSION, free_port
from frames import connect
from logins import ADMIN, AUTHORIZER, client, start
from monitoring import get, records
from playwright.sync_api import expect
from raw_requests import produce as send
from record_batches import batch, zigzag


@pytest.fixture
def console(make_broker):
    # Its records are old.
    broker = make_broker(settings={"admin.listen": f"127.0.0.1:{(port := free_port())}", "log.retention.ms": -1})
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for number in range(500):
        producer.produce("orders", f"<b>value {number}</b>", key="k", headers={"source": "shop"}, partition=1, timestamp=1_000 + number)
    assert producer.flush(20) == 0
    return broker, port


@needs_chromium
def test_the_page_shows_the_state_and_records(console):
    broker, port = console
    with console_tab(port) as tab:
        page = tab.open("?topic=orders&partition=1")
        # Records are text, whatever they hold.
        expect(page.locator(".record .value")).to_have_text([f"<b>value {n}</b>" for n in range(499, 449, -1)])
        page.locator(".record button").first.click()
        expect(page.locator(".record-body")).to_contain_text("source: shop")
        for address, texts in {
            "#/": ["healthy", "(this one)", broker.bootstrap],
            "#/cores": [f"version {VERSION}, up for", "Core 1", "admin.listen"],
            "#/topics": ["orders"],
            "#/groups": ["There are no groups that you may see. Start a consumer"],
            "#/acls": ["ACLs are off"],
        }.items():
            tab.open(address)
            for text in texts:
                expect(page.locator("main")).to_contain_text(text)
        tab.open("#/cores")
        expect(tab.column("API").filter(has_text=re.compile("^Produce$"))).to_have_count(1)


def test_a_record_with_millions_of_headers_is_not_unpacked_for_the_console(console):
    broker, port = console
    # Unpacked, each takes 64 bytes: 640 MB.
    count = 10_000_000
    body = b"\0" + zigzag(0) + zigzag(0) + zigzag(-1) + zigzag(-1) + zigzag(count) + b"\0\1" * count
    small = batch([zigzag(len(body)) + body], 4)
    assert len(small) < 100_000
    with connect(broker) as connection:
        # A debug build takes seconds to check them.
        connection.settimeout(120)
        assert send(connection, b"orders", (0, small)) == [0]
    shown = records(port, "topic=orders&partition=0&offset=0")
    assert "unpack to more than" in shown["damage"], shown
    assert broker.rss_mib() < 400


def test_records_are_found_by_offset_and_time(console):
    _, port = console
    found = records(port, "topic=orders&partition=1&offset=30")
    assert (found["log_start"], found["high_watermark"], found["next"]) == (0, 500, 230)
    assert found["records"][0] == {"offset": 30, "timestamp": 1_030, "key": "k", "value": "<b>value 30</b>", "headers": [["source", "shop"]]}
    assert records(port, "topic=orders&partition=1&time=1450")["records"][0]["offset"] == 450
    assert [r["offset"] for r in records(port, "topic=orders&partition=1&last=2")["records"]] == [498, 499]
    assert [r["offset"] for r in records(port, "topic=orders&partition=1&last=2&last=1")["records"]] == [499]
    assert records(port, "topic=orders&partition=0&last=2")["records"] == []
    assert "topic=NAME" in records(port, "topic=orders", 400)
    assert "UnknownTopicOrPartition" in records(port, "topic=none&partition=0&last=1", 409)


def test_records_are_as_protected_as_from_clients(make_broker):
    port = free_port()
    broker = start(make_broker, "SASL_PLAINTEXT", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="PLAINTEXT")
    producer = Producer(client(broker, **ADMIN))
    producer.produce("orders", "secret")
    assert producer.flush(20) == 0
    assert "must log in" in records(port, "topic=orders&partition=0&last=1", 403)
    port = free_port()
    make_broker(settings={"admin.listen": f"127.0.0.1:{port}", "authorizer.class.name": AUTHORIZER})
    assert "an ACL must allow" in records(port, "topic=orders&partition=0&last=1", 409)


def test_names_of_strangers_lead_nowhere(console):
    _, port = console

    def status(host):
        asked = urllib.request.Request(f"http://127.0.0.1:{port}/console/state", headers={"Host": host})
        try:
            return urllib.request.urlopen(asked).status
        except urllib.error.HTTPError as error:
            return error.code

    assert [status(host) for host in [f"127.0.0.1:{port}", f"localhost:{port}", f"example.org:{port}"]] == [200, 200, 403]


def test_a_core_is_busy_for_longer_and_longer(console):
    _, port = console

    def busy():
        return [core["busy_s"] for core in json.loads(get(port, "/console/state")[1])["cores"]]

    seen = [busy() for _ in range(5) if time.sleep(0.1) is None]
    assert seen == sorted(seen) and all(one > 0 for one in seen[0])
