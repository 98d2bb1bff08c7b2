"""The page of records and the hot keys in headless Chromium, on one node.

With MILLRACE_TEST_SCREENSHOTS=FOLDER, the search for a key and the hot keys are saved there."""

import contextlib
import os
import re

import pytest
from browser import DESKTOP, LAYOUT_FAULTS, PHONE, Tab, chromium, needs_chromium
from commands import run
from conftest import Broker, free_port
from keyed import create, orders, write
from playwright.sync_api import expect

pytestmark = needs_chromium

SCREENSHOTS = os.environ.get("MILLRACE_TEST_SCREENSHOTS")
MARKUP = '<img src=x onerror="alert(1)">'


@pytest.fixture(scope="module")
def broker():
    port = free_port()
    broker = Broker(settings={"admin.listen": f"127.0.0.1:{port}"}).start()
    broker.console = port
    yield broker
    broker.cleanup()


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def tab(browser, broker):
    with contextlib.closing(Tab(browser, broker.console)) as tab:
        yield tab


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def values(page):
    return page.locator(".record-line .value")


def look_for(page, text):
    page.get_by_role("searchbox").fill(text)
    page.get_by_role("searchbox").press("Enter")


def numbers(first, end):
    """Records with these numbers as their values and times."""
    return [{"value": str(number), "timestamp": 1_000 + number} for number in range(first, end)]


def newest_first(first, end):
    return [str(number) for number in reversed(range(first, end))]


def check_layout(page, name):
    for size, viewport in {"phone": PHONE, "desktop": DESKTOP}.items():
        page.set_viewport_size(viewport)
        assert page.evaluate(LAYOUT_FAULTS) == [], size
        if SCREENSHOTS:
            page.screenshot(path=f"{SCREENSHOTS}/{name}-{size}.png", full_page=True)


def forget_failed_requests(tab):
    """Chromium logs each one."""
    tab.errors = [error for error in tab.errors if not error.startswith("Failed to load resource")]


def test_the_address_keeps_the_page(tab, broker):
    create(broker, "paged", 1)
    write(broker, "paged", numbers(0, 200))
    page = tab.open("#/topic/records?name=paged")
    for end in [200, 150]:
        expect(values(page)).to_have_text(newest_first(end - 50, end))
        click(page, "Older")
    expect(values(page)).to_have_text(newest_first(50, 100))
    expect(page.get_by_role("button", name="Older")).to_be_focused()
    page.reload()
    expect(values(page)).to_have_text(newest_first(50, 100))
    page.go_back()
    expect(values(page)).to_have_text(newest_first(100, 150))
    click(page, "Newer")
    expect(values(page)).to_have_text(newest_first(150, 200))

    page.get_by_role("textbox", name="Partition").fill(" 0 - 0 ")
    page.get_by_label("Start at").select_option("offset")
    page.get_by_role("textbox", name="Offset").fill(" 198 ")
    click(page, "Show")
    expect(values(page)).to_have_text(["198", "199"])


def test_the_last_page_notices_new_records(tab, broker):
    create(broker, "filled", 2)
    page = tab.open("#/topic/records?name=filled")
    expect(page.locator("#live .empty")).to_contain_text("There are no records.")
    write(broker, "filled", numbers(0, 1))
    expect(values(page)).to_have_text(["0"])
    expect(page.get_by_role("button", name="Newer")).to_be_disabled()
    write(broker, "filled", numbers(1, 2))
    expect(page.locator(".state")).to_contain_text("Newer ones have arrived.")
    click(page, "Newer")
    expect(values(page)).to_have_text(["1"])


def test_a_whole_key_is_found_and_matches_are_in_the_order_of_time(tab, broker):
    create(broker, "orders", 12)
    records = [record | {"timestamp": 1_000 + number} for number, record in enumerate(orders(2_000, "new") + orders(20, "paid"))]
    own = write(broker, "orders", records)[b"order-12"]
    page = tab.open("#/topic/records?name=orders")
    look_for(page, "order-199")
    expect(values(page)).to_have_text([f"new {number}" for number in [199, *range(1990, 2000)]])
    expect(page.get_by_label("Partitioner")).to_be_hidden()
    page.locator("[name=match]").select_option("Whole key")
    look_for(page, " order-12 ")
    expect(values(page)).to_have_text(["new 12", "paid 12"])
    expect(page.locator(".state")).to_contain_text("covers all 12 partitions. Every key that was read fits the partitioner java")
    page.get_by_label("Partitioner").select_option("java")
    click(page, "Show")
    expect(page.locator(".state")).to_contain_text(f"covers only partition {own} of 12")
    expect(values(page)).to_have_text(["new 12", "paid 12"])
    check_layout(page, "key")
    look_for(page, "order-")
    expect(page.locator("#live .empty")).to_have_text("No record that was read has the key order-.")


def test_what_the_page_shows_is_found(tab, broker):
    create(broker, "shown", 1)
    write(broker, "shown", [
        {"key": b"\xde\xad\xbe\xef", "value": "binary"}, {"key": (42).to_bytes(4), "value": "int"},
        {"key": (200).to_bytes(8), "value": "long"}, {"key": b"a\0b", "value": '{"n":1,"who":"bob"}'}])
    page = tab.open("#/topic/records?name=shown&from=oldest")
    expect(page.locator(".record-line .key")).to_have_text(["0xdeadbeef", "42 int32", "200 int64", "0x610062"])
    for text, value in [("0xdeadbeef", "binary"), ("42", "int"), ("200", "long"), ('"who": "bob"', '{"n":1,"who":"bob"}')]:
        look_for(page, text)
        expect(values(page)).to_have_text([value])
    expect(page.locator(".match mark")).to_have_text('"who":"bob"')
    click(page, "Open all")
    page.get_by_role("link", name="Find this key").click()
    expect(page.locator(".state")).to_contain_text(re.compile("Found 1 match.*only partition"))


def test_the_tail_keeps_a_burst_and_its_search_and_says_when_it_is_not_live(tab, broker):
    create(broker, "tailed", 1)
    write(broker, "tailed", numbers(0, 1))
    page = tab.open("#/topic/records?name=tailed&tail=1")
    state = page.locator(".state")
    expect(values(page)).to_have_text(["0"])
    click(page, "Pause")
    expect(state).to_have_text("The tail is paused with the console.")
    write(broker, "tailed", numbers(1, 81))
    page.wait_for_timeout(2_500)
    expect(values(page)).to_have_text(["0"])
    click(page, "Resume")
    expect(values(page)).to_have_text(newest_first(0, 81))
    expect(state).to_have_text("Live: new records appear on top.")

    page.route("**/console/browse?*", lambda route: route.abort())
    expect(state).to_have_text("Not live: the tail keeps trying.")
    page.unroute("**/console/browse?*")
    expect(state).to_have_text("Live: new records appear on top.")

    page.get_by_role("searchbox").fill("77")
    click(page, "Live tail")
    expect(values(page)).to_have_text(["77"])
    write(broker, "tailed", numbers(81, 200))
    expect(values(page)).to_have_text(["177", "77"])
    expect(page.get_by_role("searchbox")).to_have_value("77")
    forget_failed_requests(tab)


def test_the_tail_goes_on_in_a_topic_that_is_created_again(tab, broker):
    create(broker, "again", 1)
    write(broker, "again", numbers(0, 3))
    page = tab.open("#/topic/records?name=again&tail=1")
    expect(values(page)).to_have_count(3)
    run(broker, "topic", "delete", "again", "--yes")
    expect(page.locator("#live .notice")).to_contain_text("There is no topic")
    create(broker, "again", 2)
    write(broker, "again", numbers(7, 8))
    expect(values(page)).to_have_text(["7"])
    expect(page.locator("#live .notice")).to_have_text(re.compile("^The topic was deleted and created again."))
    forget_failed_requests(tab)


def test_hot_keys_are_counted_on_request_and_lead_to_their_records(tab, broker):
    create(broker, "hot", 3)
    write(broker, "hot", orders(20, "new") + [{"key": MARKUP, "value": "x"}] * 50 + [{"key": (7).to_bytes(8), "value": "y"}] * 30)
    page = tab.open("#/topic?name=hot")
    assert [request for request in tab.requests if "hot-keys" in request.url] == []
    click(page, "Find hot keys")
    keys = tab.column("Key", "Hot keys")
    expect(keys.first).to_have_text(MARKUP)
    expect(keys.nth(1)).to_have_text("7 int64")
    expect(tab.column("Of all records").first).to_have_text("50 %")
    expect(page.locator("#hot-keys .hint")).to_contain_text("counted 100 records in all 100 offsets.")
    updated = page.locator("#refresh .soft")
    expect(updated).not_to_have_text(updated.inner_text())
    check_layout(page, "hot-keys")
    keys.nth(1).get_by_role("link").click()
    expect(values(page)).to_have_text(["y"] * 30)
