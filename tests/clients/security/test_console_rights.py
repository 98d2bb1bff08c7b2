"""Any user may open the console, and finds there only what that user's ACLs allow."""

import base64
import contextlib
import json
import re
import types
import urllib.error
import urllib.parse
import urllib.request

import pytest
from browser import console_tab, needs_chromium
from cluster import free_ports
from commands import run
from confluent_kafka import Consumer, Producer
from conftest import BINARY, ROOT
from frozen_folders import PREVIOUS, needs_previous
from logins import ADMIN, AUTHORIZER, client, command_config
from playwright.sync_api import expect
from timing import wait

MONITORING = ROOT / "src" / "monitoring"
ROUTES = sorted(set(re.findall(r'"(/console/[^"{ ]+)"', (MONITORING / "console" / "routes.rs").read_text())))
OTHER_PATHS = sorted(set(re.findall(r'"(/[a-z/]+)" =>', (MONITORING / "lib.rs").read_text())) - set(ROUTES))
HEALTH_CHECKS = ["/livez", "/readyz"]
# It is in each name that the reader may not see.
SECRET = "secret"
# Each route is asked with each of these names in each of these parameters, and with each of the further ones.
NAMES = ["orders", "orders-value", f"{SECRET}-topic", f"{SECRET}-topic-value", f"{SECRET}-group", f"{SECRET}-user", "absent"]
NAMING = ["name", "topic", "id", "group", "user"]
FURTHER = [{}, {"partition": "0", "last": "5"}, {"text": "e"}]
UNNAMED = f"the parameter ({'|'.join(NAMING)}) is missing"


def get(site, login, path, **query):
    """Status and text of a response."""
    headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
    asked = urllib.request.Request(f"http://127.0.0.1:{site.port}{path}?{urllib.parse.urlencode(query)}", headers=headers)
    try:
        with urllib.request.urlopen(asked, timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()


def walk(site, login):
    """The route, the query, the status and the text of each response, for each name that a route can be given."""
    for route in ROUTES:
        for named in [{}] + [{parameter: name} for parameter in NAMING for name in NAMES]:
            for query in [named | further for further in FURTHER]:
                status, text = get(site, login, route, **query)
                yield route, query, status, text
                if any(f'there is no parameter "{name}"' in text for name in named) or re.search(UNNAMED, text):
                    break


@pytest.fixture
def site(make_cluster, tmp_path, request):
    """Two nodes, of which the second serves the console. The user `reader` may only read the topic orders, which another
    user writes and reads too. A parameter is the program of the first node."""
    port, *registries = free_ports(3)
    store = tmp_path / f"{SECRET}-store"
    store.mkdir()
    settings = {"security.protocol": "SASL_PLAINTEXT", "authorizer.class.name": AUTHORIZER,
                "super.users": f"User:admin;User:{SECRET}-user", "remote.storage.url": f"file://{store}",
                "default.replication.factor": 2, "offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}
    cluster = make_cluster(count=2, settings=settings, start=False)
    for node, registry, console in zip(cluster.nodes, registries, ["", f"127.0.0.1:{port}"], strict=True):
        node.settings = node.settings | {"registry.listen": f"127.0.0.1:{registry}", "admin.listen": console}
        node.environment = {"MILLRACE_BOOTSTRAP_USER": "admin:admin:secret"}
    cluster.node(1).binary = getattr(request, "param", BINARY)
    cluster.start_all()
    broker = types.SimpleNamespace(port=cluster.node(1).port, bootstrap=cluster.bootstrap)
    admin = command_config(tmp_path, client(broker, **ADMIN))
    for user in ["reader", "nobody", f"{SECRET}-user"]:
        run(broker, "user", "add", user, *admin, input="p\n")
    schema = tmp_path / "order.avsc"
    for topic in ["orders", f"{SECRET}-topic"]:
        run(broker, "topic", "create", topic, "--partitions", 2, *admin)
        schema.write_text(json.dumps({"type": "record", "name": topic.replace("-", "_"), "fields": []}))
        run(broker, "schema", "register", f"{topic}-value", schema, *admin)
    run(broker, "acl", "add", "--user", "reader", "--topic", "orders", "--operation", "read", *admin)
    run(broker, "acl", "add", "--user", f"{SECRET}-friend", "--topic", "orders", "--operation", "write", *admin)
    other = client(broker, **{"sasl.username": f"{SECRET}-user", "sasl.password": "p", "client.id": f"{SECRET}-client"})
    producer = Producer(other | {"transactional.id": f"{SECRET}-transaction", "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    for is_committed in [True, False]:
        producer.begin_transaction()
        for partition in [0, 1]:
            producer.produce("orders", "tea", partition=partition)
            producer.produce(f"{SECRET}-topic", f"{SECRET}-record", partition=partition)
        assert producer.flush(60) == 0
        if is_committed:
            producer.commit_transaction(60)
    with contextlib.closing(Consumer(other | {"group.id": f"{SECRET}-group", "auto.offset.reset": "earliest"})) as member:
        member.subscribe(["orders", f"{SECRET}-topic"])
        assert len(member.consume(4, 60)) == 4
        member.commit(asynchronous=False)
        yield types.SimpleNamespace(cluster=cluster, broker=broker, port=port, admin=admin)


@pytest.mark.parametrize("site", [BINARY, pytest.param(PREVIOUS, marks=needs_previous)], ids=["alike", "upgrading"], indirect=True)
def test_no_route_shows_a_reader_of_one_topic_any_other_name(site):
    planted = [f"{SECRET}-{kind}" for kind in ["topic", "topic-value", "record", "group", "client", "transaction", "user", "friend", "store"]]
    address = f"127.0.0.1:{site.broker.port}"
    shown = "".join(text for _, _, status, text in walk(site, "admin:admin:secret") if status == 200)
    assert [name for name in [*planted, address] if name not in shown] == [], "the walk must reach all of them"

    for login in ["reader:p", "nobody:p"]:
        responses = list(walk(site, login))
        assert {route for route, *_ in responses} == set(ROUTES)
        for route, query, status, text in responses:
            # A refusal repeats the name that was asked for, and for a subject that of its topic.
            asked = [name.removesuffix("-value") for name in query.values() if status != 200 and SECRET in name]
            rest = text.replace(asked[0], "") if asked else text
            assert SECRET not in rest and "127.0.0.1" not in rest and str(site.cluster.dir) not in rest, (login, route, query, text)
            assert status in [200, 400, 401, 403, 404, 409], (login, route, query, text)
        # Nor does a refusal tell whether a name exists.
        outcomes = {(route, json.dumps(query)): status for route, query, status, _ in responses}
        for (route, query), status in outcomes.items():
            assert outcomes[route, re.sub(f"{SECRET}-[a-z-]+", "absent", query)] == status, (login, route, query)
        opened = {route for route, _, status, text in responses if status == 200 and re.search('"orders|"tea', text)}
        expected = {"/console/topics", "/console/topic", "/console/browse", "/console/search", "/console/records", "/console/schemas"}
        assert opened & expected == (expected if login == "reader:p" else set()), login


def test_what_describes_the_cluster_stays_closed(site):
    assert {"/metrics", "/metrics/partitions", "/delays", *HEALTH_CHECKS} <= set(OTHER_PATHS)
    closed = [path for path in OTHER_PATHS if path not in HEALTH_CHECKS]
    closed += [f"/console/{route}" for route in ["state", "cores", "history", "users", "acls"]]
    for path in closed:
        status, text = get(site, "reader:p", path)
        assert status in [401, 403] and text == "an ACL must allow User:reader to describe the cluster\n", path
    assert [get(site, login, "/")[0] for login in ["nobody:p", "nobody:wrong", None]] == [200, 401, 401]

    overview = json.loads(get(site, "reader:p", "/console/overview")[1])
    known = {name for name, value in overview.items() if value is not None}
    assert known == {"at_ms", "unanswered", "cluster_id", "me", "version", "feature_level", "viewer", "problems", "set_aside",
                     "topics", "partitions", "offline", "under_replicated", "under_min_isr", "bytes", "racks", "nodes"}
    assert {name for name, value in overview["nodes"][0].items() if value is not None} <= {"id", "state", "leads", "replicas", "bytes"}
    assert (overview["topics"], overview["partitions"]) == (1, 2)

    run(site.broker, "acl", "add", "--user", "reader", "--cluster", "--operation", "describe", *site.admin)
    wait("the right opens them", lambda: all(get(site, "reader:p", path)[0] == 200 for path in closed))


def test_only_who_may_describe_the_cluster_is_told_the_faults_of_nodes(site):
    def problems(login):
        return json.loads(get(site, login, "/console/overview")[1])["problems"]

    site.cluster.node(1).kill()
    site.cluster.node(1).launch("--set", f"disk.free.bytes.min={1 << 50}").wait_ready()
    wait("the full disk is a problem", lambda: "of its limit" in str(problems("admin:admin:secret")), 60)
    assert "of its limit" not in str(problems("reader:p"))


@needs_chromium
def test_a_reader_finds_the_topic_and_its_records(site):
    with console_tab(site.port, http_credentials={"username": "reader", "password": "p"}) as tab:
        page = tab.open("")
        expect(page.locator("main")).to_contain_text("You see what ACLs allow User:reader to see.")
        expect(page.get_by_role("columnheader")).to_have_text(["Node", "State", "Rack", "Leads", "Size"])
        expect(tab.figure("Topics")).to_have_text("1")
        tab.look("overview-of-a-reader")
        page.get_by_role("link", name="Topics").click()
        expect(tab.column("Topic")).to_have_text(["orders"])
        tab.open("#/topic/records?name=orders")
        expect(page.locator(".record .value")).to_have_text(["tea"] * 4)
        assert tab.errors == []
        tab.open("#/cores")
        expect(page.locator(".notice.bad")).to_have_text("An ACL must allow User:reader to describe the cluster.")
        # Chromium logs each failed request.
        tab.errors = [error for error in tab.errors if "status of 403" not in error]

    with console_tab(site.port, http_credentials={"username": "nobody", "password": "p"}) as tab:
        for address in ["#/", "#/topics"]:
            expect(tab.open(address).locator("main")).to_contain_text("There are no topics that you may see. An ACL must allow")
        tab.look("no-topics")
