"""What the console's pages say of an empty or an ailing cluster, and where they leave the keyboard."""

import re

import pytest
from browser import console_tab, needs_chromium
from commands import run
from confluent_kafka.admin import NewTopic
from conftest import free_port
from logins import AUTHORIZER
from playwright.sync_api import expect
from registries import numbered, with_registry

pytestmark = needs_chromium


@pytest.fixture
def make_tab(make_broker):
    """Starts a broker with a registry. Returns it, and the tab of its console to enter."""
    def make(settings=None):
        port = free_port()
        return with_registry(make_broker, {"admin.listen": f"127.0.0.1:{port}", **(settings or {})}), console_tab(port)

    return make


def test_an_empty_broker_names_the_first_step(make_tab):
    broker, console = make_tab()
    with console as tab:
        step = tab.open("").locator(".notice.neutral")
        expect(step.locator("code")).to_have_text(["millrace topic create NAME", "echo hello | millrace produce NAME"])
        tab.look("empty-overview")
        run(broker, "topic", "create", "orders")
        expect(step).to_have_count(0)


def test_the_affected_topics_are_listed_and_marked_if_they_refuse_writes(own_console_cluster):
    cluster = own_console_cluster
    admin = cluster.admin()
    topics = [NewTopic(name, 1, replica_assignment=[nodes], config={"min.insync.replicas": str(least)})
              for name, nodes, least in [("whole", [1, 2], 1), ("short", [1, 2, 3], 2), ("strict", [1, 3], 2), ("hidden", [1], 1)]]
    for created in admin.create_topics(topics).values():
        created.result(60)
    cluster.limit("TOPIC", "hidden")
    with console_tab(cluster.admin_ports[1]) as tab:
        page = tab.open("")
        reasons = page.locator("#survival li")
        expect(reasons).to_have_text([
            "Topic strict has fewer than three replicas: run millrace topic set-replicas strict --replicas 3.",
            "Topics that you may not see have 1 obstacle: ask an administrator to run millrace cluster status."])
        expect(reasons.locator("code")).to_have_count(2)

        cluster.node(3).kill()
        expect(page.locator("#problems")).to_contain_text("1 partition is below min.insync.replicas.")
        expect(page.locator("#problems")).to_contain_text("2 partitions are under-replicated.")
        tab.look("ailing-overview")
        page.get_by_role("link", name="Show the affected topics").click()
        expect(tab.column("Topic")).to_have_text(["strict refuses writes", "short"])
        tab.look("affected-topics")
        page.get_by_label("Health").select_option("")
        expect(tab.column("Topic")).to_have_count(3)
        page.get_by_role("link", name="strict").click()
        expect(page.locator("#page .notice.bad")).to_contain_text("Writes with acks=all are refused in 1 partition")
        expect(tab.column("Leader")).to_have_text(["Node 1 refuses writes"])
        tab.look("refusing-topic")
        tab.open("#/topic?name=short")
        expect(tab.column("Leader")).to_have_text(["Node 1"])


def test_a_user_leads_to_the_acls_that_apply_to_that_user(make_tab):
    broker, console = make_tab({"authorizer.class.name": AUTHORIZER, "super.users": "User:ANONYMOUS"})
    for user in ["al", "alice"]:
        run(broker, "user", "add", user, input="p\n")
    for user, topic in [("al", "one"), ("alice", "two"), ("*", "three")]:
        run(broker, "acl", "add", "--user", user, "--topic", topic, "--operation", "read")
    with console as tab:
        page = tab.open("#/users")
        page.locator('tr[data-key="al"]').get_by_role("link", name="Show").click()
        expect(tab.column("Principal")).to_have_text(["User:*", "User:al"])
        tab.look("acls-of-a-user")
        page.get_by_role("searchbox").fill(" one ")
        expect(tab.column("Resource")).to_have_text(["one"])
        page.get_by_role("link", name="Show all ACLs").click()
        expect(tab.column("Principal")).to_have_count(3)


def test_the_focus_stays_on_a_version_and_on_the_next_page(make_tab):
    broker, console = make_tab()
    for number in range(3):
        broker.registry.register("orders-value", numbered(number))
    for number in range(101):
        broker.registry.register(f"subject-{number:03}", numbered(0))
    with console as tab:
        page = tab.open("#/subject?name=orders-value")
        choice = page.locator("select[name=version]")
        choice.focus()
        for version in [2, 1]:
            page.keyboard.press("ArrowUp")
            expect(page.locator(".figures")).to_contain_text(f"of version {version}")
            expect(choice).to_be_focused()
        page.go_back()
        expect(choice).to_have_value("2")
        expect(page.locator("select[name=since]")).to_have_value("1")

        tab.open("#/schemas")
        following = page.get_by_role("link", name="Next")
        following.focus()
        for rows in ["51 to 100", "101 to 102", "101 to 102"]:
            page.keyboard.press("Enter")
            expect(page.locator(".pager")).to_have_text(re.compile(f"^{rows} of 102"))
            expect(following).to_be_focused()
        expect(following).to_be_disabled()
        tab.look("last-page")
