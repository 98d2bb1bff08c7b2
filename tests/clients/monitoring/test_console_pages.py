"""The console's pages in headless Chromium, on three nodes of which one is down.

With MILLRACE_TEST_SCREENSHOTS=FOLDER, every page is saved there in each size and colour scheme."""

import contextlib
import json
import re
import types
import urllib.parse

import pytest
from browser import Tab, chromium, needs_chromium
from commands import run
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from console_cluster import ConsoleCluster
from playwright.sync_api import expect

pytestmark = needs_chromium

ORDERS, LOGS = 360, 52
# 2026-01-31 09:00:00 in the browser's zone. Order N is N seconds later, in partition N % 3.
FIRST_MS = 1_769_817_600_000
MARKUP = '<img src=x onerror="alert(1)">'
# It would end in "exe.png" if the override of the writing direction had its effect.
ODD_GROUP = f"{MARKUP} ../?a=b&c#%\u202egnp.exe"
ODD_GROUP_SHOWN = ODD_GROUP.replace("\u202e", "U+202E")
ODD_JSON = '{"b":12345678901234567890123,"2":[1.0,{}],"1":"<b>a, \\"b\\"</b>","b":null}'


def order(number):
    return json.dumps({"order": number, "customer": f"customer-{number % 7}", "items": [{"sku": "A-17", "count": 2}],
                       "note": "Leave the parcel with the neighbours if nobody is at home."})


def fill(cluster):
    """Creates topics, records, offsets, a user and an ACL. Returns a producer with an open transaction."""
    admin = cluster.admin()
    kept = {"retention.ms": "-1"}
    topics = [NewTopic("orders", 3, 3, config=kept), NewTopic("odd", 1, 3), NewTopic("live", 2, 3), NewTopic("payments", 1, 3),
              NewTopic("single", 3, replica_assignment=[[1], [2], [3]], config={"min.insync.replicas": "1"})]
    topics += [NewTopic(f"log-{number:02}", 1, replica_assignment=[[1]]) for number in range(LOGS)]
    for created in admin.create_topics(topics).values():
        created.result(60)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(ORDERS):
        producer.produce("orders", order(number), f"key-{number}", number % 3, timestamp=FIRST_MS + 1_000 * number,
                         headers={"trace": f"trace-{number}."})
    producer.produce("odd", MARKUP + "\u202e\x1b[2J", MARKUP, headers={MARKUP: MARKUP})
    for value in [ODD_JSON, b"\xff\x01", None, "x" * 20_000]:
        producer.produce("odd", value)
    for partition in range(3):
        producer.produce("single", f"in partition {partition}", partition=partition)
    assert producer.flush(60) == 0
    for group, offsets in {"billing": [120, 110, 90], ODD_GROUP: [0, 0, 0]}.items():
        positions = [TopicPartition("orders", partition, offset) for partition, offset in enumerate(offsets)]
        admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, positions)])[group].result(60)
    run(cluster, "user", "add", "alice", input="secret\n")
    run(cluster, "acl", "add", "--user", "alice", "--topic", "orders*", "--operation", "read")
    payer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "payer", "transaction.timeout.ms": 900_000})
    payer.init_transactions(60)
    payer.begin_transaction()
    payer.produce("payments", "not committed")
    assert payer.flush(60) == 0
    return payer


def has_failed_over(cluster):
    """Whether node 3 is down, and the others have taken over its groups and transactions."""
    responses = [cluster.request(route) for route in ["overview", "groups", "transactions"]]
    if any(status != 200 for status, _ in responses):
        return False
    overview, groups, transactions = (json.loads(text) for _, text in responses)
    lags = [group["lag"] for group in groups["rows"]]
    return overview["nodes"][2]["state"] == "down" and lags == [ORDERS, 40] and transactions["open"] == 1


@pytest.fixture(scope="module")
def site():
    settings = {"super.users": "User:ANONYMOUS", "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
    cluster = ConsoleCluster(settings)
    try:
        cluster.start_all()
        payer = fill(cluster)
        cluster.node(3).kill()
        bootstrap = cluster.bootstrap.rsplit(",", 1)[0]
        with chromium() as browser:
            cluster.wait("node 3 is replaced", lambda: has_failed_over(cluster), 90)
            member = Consumer({"bootstrap.servers": bootstrap, "group.id": "billing", "client.id": "biller",
                               "enable.auto.commit": False})
            cluster.clients.append(member)
            member.subscribe(["orders"])
            cluster.wait("the member has joined", lambda: member.poll(0.1), 60)
            yield types.SimpleNamespace(browser=browser, ports=cluster.admin_ports, bootstrap=bootstrap)
        payer.abort_transaction(60)
    finally:
        cluster.cleanup()


@pytest.fixture
def tab(site):
    with contextlib.closing(Tab(site.browser, site.ports[1])) as tab:
        yield tab


def keys(page):
    return page.locator(".record-line .key")


def order_keys(numbers):
    return [f"key-{number}" for number in numbers]


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def follow(page, name):
    page.get_by_role("link", name=name, exact=True).first.click()


def test_every_page_is_readable_in_each_size_and_colour_scheme(tab):
    # A name, an address, and something that the page shows once it is complete.
    pages = [
        ("overview", "#/", ".series-0"),
        ("cores", "#/cores", ".cells a"),
        ("node", "#/cores?node=2", "td"),
        ("topics", "#/topics", "td"),
        ("topic", "#/topic?name=single", "td"),
        ("settings", "#/topic/settings?name=orders", "td"),
        ("topic-groups", "#/topic/groups?name=orders", "td"),
        ("records", "#/topic/records?name=orders", ".record"),
        ("odd-records", "#/topic/records?name=odd", ".record"),
        ("search", "#/topic/records?name=orders&search=trace-35", ".match"),
        ("groups", "#/groups", "td"),
        ("group", "#/group?id=billing", "td"),
        ("clients", "#/clients", "td"),
        ("transactions", "#/transactions", "td"),
        ("users", "#/users", "td"),
        ("acls", "#/acls", "td"),
    ]
    for name, address, complete in pages:
        page = tab.open(address)
        expect(page.locator(complete).first).to_be_attached()
        if name.endswith("records"):
            page.locator(".record button").nth(3).click()
        # Users and ACLs are known to every node, and node 2 knows its own cores.
        is_affected = name not in ["node", "users", "acls"]
        expect(page.locator("#notices")).to_have_text(re.compile("^Node 3 is down" if is_affected else "^$"))
        tab.look(name)


def test_the_overview_names_the_node_that_is_down(site):
    with contextlib.closing(Tab(site.browser, site.ports[2])) as tab:
        page = tab.open("")
        expect(tab.column("Node")).to_have_text(["Node 1", "Node 2 (this one)", "Node 3"])
        expect(tab.column("State", "Nodes")).to_have_text(["up", "up", "down"])
        expect(tab.column("Rack")).to_have_text(["rack-1", "rack-2", "rack-3"])
        expect(tab.figure("Nodes up")).to_have_text("2 of 3")
        expect(page.locator("#problems")).to_contain_text("Node 3 is down.")
        expect(tab.column("Lag")).to_have_text(["360", "40"])
        lag = page.locator(".chart", has_text="Lag of all groups")
        expect(lag.locator(".legend")).to_have_text("Records behind 400")
        expect(lag.locator(".value-axis text")).to_have_text(["0", "100", "200", "300", "400"])
        # A second point makes a line, at the top of the axis.
        expect(lag.locator(".plot path")).to_have_attribute("d", re.compile(r"L100\.00 0\.00$"))
        expect(page.locator(".chart", has_text="Throughput").locator(".value-axis")).to_contain_text("B/s")

        follow(page, "Show the affected topics")
        expect(tab.column("Topic").first).to_have_text("single")
        follow(page, "single")
        expect(tab.column("Leader")).to_have_text(["Node 1", "Node 2", "none"])
        follow(page, "Node 1")
        expect(page.get_by_role("region", name="Settings that were given")).to_contain_text("rack-1")
        page.locator('.cells a[title^="single-0:"]').click()
        expect(page.locator(".record .value")).to_have_text(["in partition 0"])


def test_lists_are_paged_filtered_and_sorted_by_their_address(tab):
    page, names = tab.open("#/topics?internal=false"), tab.column("Topic")
    expect(names).to_have_text(["live"] + [f"log-{number:02}" for number in range(49)])
    follow(page, "Next")
    expect(names).to_have_text(["log-49", "log-50", "log-51", "odd", "orders", "payments", "single"])
    field = page.get_by_role("searchbox")
    field.press_sequentially("LOG-5")
    expect(names).to_have_text(["log-50", "log-51"])
    expect(field).to_be_focused()
    page.get_by_role("link", name="Topic", exact=True).press("Enter")
    expect(names).to_have_text(["log-51", "log-50"])
    page.reload()
    expect(names).to_have_text(["log-51", "log-50"])
    expect(field).to_have_value("LOG-5")
    field.fill("<none>")
    expect(page.locator(".empty")).to_contain_text("No topic matches “<none>”.")
    page.go_back()
    expect(names).to_have_text(["log-50", "log-51"])
    expect(field).to_have_value("LOG-5")
    field.fill("")
    expect(names).to_have_count(50)
    follow(page, "Records")
    expect(names.first).to_have_text("orders")


def test_a_topic_leads_to_its_settings_groups_and_their_next_records(tab):
    page = tab.open("#/topic?name=orders")
    expect(tab.figure("Records")).to_have_text("360")
    expect(tab.column("Replicas")).to_contain_text(["3 out of sync"] * 3)
    follow(page, "Settings")
    expect(page.locator('tr[data-key="retention.ms"] td')).to_contain_text(["retention.ms", "-1", "topic"])
    page.get_by_label("Topic", exact=True).get_by_text("Groups").click()
    expect(tab.column("Group")).to_have_text([ODD_GROUP_SHOWN, "billing"])
    follow(page, "billing")
    expect(tab.column("Lag")).to_have_text(["0", "10", "30"])
    expect(tab.column("Client")).to_have_text(["biller"])
    expect(tab.column("Assigned partitions")).to_have_text(["orders 0–2"])
    follow(page, "110")
    expect(keys(page)).to_have_text(order_keys(range(331, ORDERS, 3)))
    page.go_back()
    expect(page).to_have_title("Group billing · Millrace")


def test_transactions_users_and_acls_are_listed(tab):
    page = tab.open("#/transactions")
    expect(page.locator("td")).to_contain_text(["payer", "Ongoing", "15 min", "payments 0"])
    follow(page, "Users")
    expect(page.locator("td")).to_contain_text(["alice", "SCRAM-SHA-256"])
    follow(page, "Show")
    expect(page.locator("td")).to_have_text(["User:alice", "Allow", "Read", "Topic", "prefix orders", "*"])


def test_records_are_read_from_the_end_an_offset_or_a_time(tab):
    page = tab.open("#/topic/records?name=orders")
    expect(keys(page)).to_have_text(order_keys(range(359, 309, -1)))
    click(page, "Older")
    expect(keys(page)).to_have_text(order_keys(range(309, 259, -1)))
    page.get_by_label("Start at").select_option("time")
    page.get_by_label("Local time").fill("2026-01-31T09:05:55")
    click(page, "Show")
    expect(keys(page)).to_have_text(order_keys(range(355, ORDERS)))
    expect(page.locator(".record .time").first).to_have_text("2026-01-31 09:05:55.000")
    page.get_by_role("textbox", name="Partition").fill("2")
    page.get_by_label("Start at").select_option("offset")
    page.get_by_role("textbox", name="Offset").fill("118")
    page.keyboard.press("Enter")
    expect(keys(page)).to_have_text(order_keys([356, 359]))
    page.go_back()
    expect(keys(page)).to_have_count(5)
    expect(page.get_by_label("Start at")).to_have_value("time")

    tab.open("#/topic/records?name=single")
    expect(page.locator(".record")).to_have_count(2)
    expect(page.locator("#live .notice")).to_have_text(re.compile("Partition 2 .*node 3"))
    tab.open("#/topic/records?name=payments")
    expect(page.locator(".record .value")).to_have_text(["not committed"])
    page.get_by_label("Committed only").check()
    click(page, "Show")
    expect(page.locator("#live .empty")).to_be_visible()
    expect(page.locator(".state")).to_contain_text("A transaction is open from offset 0.")


def test_a_search_finds_keys_values_and_headers_and_can_be_stopped(tab):
    page = tab.open("#/topic/records?name=orders")
    field = page.get_by_role("searchbox")
    for text, place, number in [("key-217", "key", 217), ('"order": 44,', "value", 44), ("trace-9.", "header", 9)]:
        field.fill(text)
        field.press("Enter")
        expect(keys(page)).to_have_text(order_keys([number]))
        expect(page.locator(".match")).to_contain_text(f"In the {place}:")
        expect(page.locator(".match mark")).to_have_text(text)
    field.fill("nowhere")
    field.press("Enter")
    expect(page.locator(".state")).to_have_text(re.compile("no match.*360 records"))
    expect(page.get_by_role("progressbar")).to_have_attribute("value", "1")

    # It pauses when it has found a hundred.
    field.fill("parcel")
    field.press("Enter")
    expect(page.locator(".state")).to_contain_text(re.compile(r"Stopped: 1\d\d matches"))
    # A step that is held back stands for a long one.
    page.route("**/console/search?*", lambda _: None, times=1)
    with page.expect_request("**/console/search?*"):
        click(page, "Continue")
    with page.expect_event("requestfailed"):
        click(page, "Stop")
    click(page, "Continue")
    expect(page.locator(".state")).to_contain_text(re.compile(r"Stopped: 2\d\d matches"))
    matches = int(re.search(r"\d+", page.locator(".state").inner_text())[0])
    assert len(set(keys(page).all_inner_texts())) == matches


def test_the_tail_shows_new_records_of_all_partitions(tab, site):
    producer = Producer({"bootstrap.servers": site.bootstrap, "enable.idempotence": True})

    def produce(value, partition):
        producer.produce("live", value, partition=partition)
        assert producer.flush(60) == 0

    page = tab.open("#/topic/records?name=live")
    values = page.locator(".record .value")
    expect(page.locator("#live .empty")).to_contain_text("millrace produce live")
    click(page, "Live tail")
    expect(page.locator("#live .empty")).to_have_text("Waiting for records.")
    produce("first", 0)
    expect(values).to_have_text(["first"])
    click(page, "Stop")
    produce("second", 1)
    click(page, "Continue")
    expect(values).to_have_text(["second", "first"])


def test_names_and_records_stay_text(tab):
    page = tab.open("#/groups")
    follow(page, ODD_GROUP_SHOWN)
    expect(page.locator("h1")).to_have_text(ODD_GROUP_SHOWN)
    expect(tab.figure("Lag")).to_have_text("360")
    assert "\u202e" not in page.title()
    expect(page.locator("main img")).to_have_count(0)

    tab.open("#/topic/records?name=odd&from=oldest")
    click(page, "Open all")
    markup, formatted, binary, null, long = (page.locator(".record-body").nth(index) for index in range(5))
    expect(markup.locator("dd")).to_have_text([MARKUP, MARKUP + "U+202E U+001B[2J", f"{MARKUP}: {MARKUP}"])
    assert formatted.locator("pre").inner_text().splitlines() == [
        "{", '  "b": 12345678901234567890123,', '  "2": [', "    1.0,", "    {}", "  ],", '  "1": "<b>a, \\"b\\"</b>",',
        '  "b": null', "}"]
    expect(binary).to_contain_text(re.compile("binary.*0xff01"))
    expect(null.locator("dd")).to_have_text(["null", "null"])
    expect(long).to_contain_text("Only its start is shown")
    expect(page.locator("main img, main b")).to_have_count(0)


def test_a_refresh_leaves_the_user_alone_and_stops_in_a_hidden_tab(tab):
    page = tab.open("#/topics")
    link = page.get_by_role("link", name="log-40")
    link.focus()
    link.evaluate("link => getSelection().selectAllChildren(link)")
    state = "[scrollY, String(getSelection()), document.activeElement.textContent]"
    before = page.evaluate(state)
    assert before[0] > 0 and before[1:] == ["log-40", "log-40"]
    updated = page.locator("#refresh .soft")
    expect(updated).not_to_have_text(updated.inner_text())
    assert page.evaluate(state) == before

    # Headless Chromium never hides a tab.
    hide = """hidden => {
        Object.defineProperty(document, 'hidden', { value: hidden, configurable: true })
        document.dispatchEvent(new Event('visibilitychange'))
        return performance.now()
    }"""
    hidden_at = page.evaluate(hide, True)
    page.wait_for_timeout(2_500)
    assert page.evaluate("at => performance.getEntriesByType('resource').filter(r => r.startTime > at).length", hidden_at) == 0
    with page.expect_request("**/console/topics?*"):
        page.evaluate(hide, False)


def test_errors_are_sentences(tab):
    alert = tab.page.locator(".notice.bad")
    for address, sentence in [
        ("#/topic?name=absent", r'^There is no topic "absent"\.$'),
        (f"#/group?id={urllib.parse.quote('<b>')}", r"^[A-Z].*<b>.*\.$"),
        ("#/topic/records?name=orders&partition=9", r"^[A-Z].*partition 9\b.*\.$"),
    ]:
        page = tab.open(address)
        expect(alert).to_have_text(re.compile(sentence))
    expect(tab.open("#/topics?sort=colour").locator(".empty")).to_contain_text("Choose another page")
    expect(tab.open("#/elsewhere").locator("h1")).to_have_text("No such page")

    # The page outlasts its node, and says how old it is.
    tab.open("#/users")
    page.route("**/console/users?*", lambda route: route.abort())
    expect(alert).to_have_text(re.compile(r"The node at 127\.0\.0\.1:\d+ does not answer\..*shows the state of \d"))
    expect(tab.column("User")).to_have_text(["alice"])
    page.unroute("**/console/users?*")
    expect(alert).to_have_count(0)
    # Chromium logs each failed request.
    tab.errors = [error for error in tab.errors if not error.startswith("Failed to load resource")]
