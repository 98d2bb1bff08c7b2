"""The console's JSON for groups, transactions, users and ACLs, on three nodes. The tests share one
cluster, until one of them stops its nodes."""

import contextlib
import json
import signal
import types

import pytest
from commands import run
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding, AclBindingFilter, AclOperation, AclPermissionType, NewTopic, ResourcePatternType, ResourceType,
)
from conftest import free_port
from console_cluster import ConsoleCluster
from group_requests import GroupClient
from logins import ADMIN, AUTHORIZER, client, command_config, start
from monitoring import get, get_by_tls
from share_requests import ACCEPT, Queue
from transaction_requests import COMMIT, GROUP, OK, Writer, batch, wait

SETTINGS = {
    "offsets.topic.num.partitions": 6, "transaction.state.log.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
}
# Each partition of "orders" has one replica, on a node of its own, and so many records.
ENDS = [100, 200, 300]
IDLE = [f"idle-{number:02}" for number in range(12)]
ODD = ["a/b?c=d&e#f", " two  words +%20", "<img src=x onerror=alert(1)>", 'tab\tline\n\x1b[31m"\\', "grüße 🙂", "x" * 5_000]


class Site(ConsoleCluster):
    def whole(self, route, holds=lambda _: True, **query):
        """As `until`, once all coordinators have loaded their partitions and all leaders know their ends."""
        return self.until(route, lambda shown: not shown["warnings"] and holds(shown), **query)

    def refusal(self, status, route, **query):
        """The sentence of an error. On a busy machine a node may miss its turn first."""
        found, text = wait("a timely response", lambda: (told := self.request(route, **query)) and "responded in" not in told[1] and told)
        assert found == status, text
        return text


def by_id(shown):
    return {row["id"]: row for row in shown["rows"]}


def columns(rows, *names):
    return [tuple(row[name] for name in names) for row in rows]


def consume(cluster, group, protocol):
    """A member that has "orders" and "salaries", and has committed in two partitions of the first."""
    conf = {"group.id": group, "group.protocol": protocol, "client.id": f"{group}-app", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **conf})
    consumer.subscribe(["orders", "salaries"])
    wait("it has all partitions", lambda: consumer.poll(0.05) is None and len(consumer.assignment()) == 4)
    offsets = [TopicPartition("orders", 0, 90), TopicPartition("orders", 1, 50), TopicPartition("salaries", 0, 3)]
    consumer.commit(offsets=offsets, asynchronous=False)
    return consumer


@contextlib.contextmanager
def running_site():
    cluster = Site(SETTINGS)
    try:
        cluster.start_all()
        admin = cluster.admin()
        cluster.raw = raw = GroupClient(cluster.bootstrap)
        orders = NewTopic("orders", 3, replica_assignment=[[1], [2], [3]], config={"min.insync.replicas": "1"})
        for created in admin.create_topics([orders, NewTopic("salaries", 1, 3)]).values():
            created.result(30)
        for topic, partition, count in [*(("orders", *end) for end in enumerate(ENDS)), ("salaries", 0, 10)]:
            wait("it is served", lambda topic=topic, partition=partition: raw.fetch(topic, partition) == OK)
            assert raw.produce(topic, partition, batch(["v"] * count)) == OK
        for number, group in enumerate(IDLE):
            for partition in range(3):
                assert raw.commit(group, "orders", number, partition=partition) == OK
        cluster.clients += [consume(cluster, "old", "classic"), consume(cluster, "new", "consumer")]
        yield cluster
    finally:
        cluster.cleanup()


@pytest.fixture(scope="module")
def sites():
    """The cluster that is in use, and what ends it."""
    with contextlib.ExitStack() as stack:
        yield types.SimpleNamespace(current=None, stack=stack)


@pytest.fixture
def site(sites):
    """A worker that takes tests over from another may run them after the one that stops nodes."""
    if not sites.current or any(node.is_paused or node.process.poll() is not None for node in sites.current.nodes):
        sites.stack.close()
        sites.current = sites.stack.enter_context(running_site())
    return sites.current


@contextlib.contextmanager
def denied(site, *resources):
    """The viewer, who is anonymous, may do everything with these but describe them."""
    rights = [(AclOperation.ALL, AclPermissionType.ALLOW), (AclOperation.DESCRIBE, AclPermissionType.DENY)]
    acls = [(*resource, ResourcePatternType.LITERAL, "User:ANONYMOUS", "*", *right) for resource in resources for right in rights]
    admin = site.admin()
    for created in admin.create_acls([AclBinding(*acl) for acl in acls]).values():
        created.result(30)
    try:
        yield
    finally:
        for deleted in admin.delete_acls([AclBindingFilter(*acl) for acl in acls]).values():
            deleted.result(30)
        for node in site.admin_ports:
            site.until("acls", lambda shown: shown["total"] == 0, at=node)


def test_any_node_lists_all_groups_with_their_lag(site):
    coordinators = {group: site.raw.coordinator(group, GROUP)[1].node_id for group in IDLE}
    assert set(coordinators.values()) == {1, 2, 3}
    expected = [(group, "classic", "Empty", coordinators[group], 0, 1, 600 - 3 * n, 0) for n, group in enumerate(IDLE)]
    for node in site.admin_ports:
        shown = site.whole("groups", filter="IDLE", at=node)
        names = "id", "type", "state", "coordinator", "members", "topics", "lag", "partitions_without_lag"
        assert columns(shown["rows"], *names) == expected
        assert (shown["lag"], shown["is_lag_partial"], shown["warnings"]) == (sum(row[6] for row in expected), False, [])


def test_groups_are_filtered_sorted_and_paged(site):
    shown = site.whole("groups", filter="idle", sort="lag", offset=1, limit=3)
    assert list(by_id(shown)) == ["idle-10", "idle-09", "idle-08"]
    assert shown["matching"] == 12 < shown["total"] and shown["lag"] == sum(600 - 3 * n for n in range(12))
    assert list(by_id(site.whole("groups", sort="lag", order="desc", limit=1))) == ["idle-00"]
    assert list(by_id(site.whole("groups", type="consumer"))) == ["new"]
    assert list(by_id(site.whole("groups", type="classic", state="stable"))) == ["old"]
    assert columns(site.whole("groups", topic="salaries")["rows"], "id", "lag") == [("new", 7), ("old", 7)]
    assert 'no topic "none"' in site.refusal(404, "groups", topic="none")
    assert "classic, consumer, share" in site.refusal(400, "groups", type="modern")


@pytest.mark.parametrize(("group", "kind"), [("old", "classic"), ("new", "consumer")])
def test_a_group_shows_members_and_lag_by_partition(site, group, kind):
    app = f"{group}-app"
    for node in site.admin_ports:
        shown = site.whole("group", id=group, at=node)
        assert columns([shown], "type", "state", "lag", "members_total") == [(kind, "Stable", 467, 1)]
        assignment = [{"topic": "orders", "partitions": [0, 1, 2]}, {"topic": "salaries", "partitions": [0]}]
        assert columns(shown["members"], "client_id", "host", "assignment") == [(app, "127.0.0.1", assignment)]
        assert columns(shown["rows"], "topic", "partition", "committed", "end", "lag", "client_id") == [
            ("orders", 0, 90, 100, 10, app), ("orders", 1, 50, 200, 150, app), ("orders", 2, None, 300, 300, app),
            ("salaries", 0, 3, 10, 7, app),
        ]
        assert {row["member"] for row in shown["rows"]} == {shown["members"][0]["id"]}
        assert columns(shown["topics"], "topic", "lag") == [("orders", 460), ("salaries", 7)]
    shown = site.whole("group", id=group, sort="lag", order="desc", members_offset=1)
    assert [row["lag"] for row in shown["rows"]] == [300, 150, 10, 7] and shown["members"] == []


def test_the_lag_of_a_share_group_leaves_out_finished_records(site):
    with contextlib.closing(Queue(site.bootstrap)) as queue:
        queue.assigned().add(10)
        worker = queue.worker()
        assert worker.take() == [(0, 9, 1)]
        assert worker.acknowledge((0, 1, ACCEPT), (5, 7, ACCEPT)) == OK
        for node in site.admin_ports:
            shown = site.whole("group", lambda shown: shown["lag"] == 5, id=queue.group, at=node)
            assert columns(shown["rows"], "topic", "committed", "end", "lag", "member") == [(queue.topic, 2, 10, 5, None)]
            assert columns(shown["members"], "id") == [(queue.member.id,)]
        shown = site.whole("groups", lambda shown: shown["lag"] == 5, type="share")
        assert columns(shown["rows"], "id", "members", "lag") == [(queue.group, 1, 5)]


def test_any_text_is_an_id(site):
    for number, group in enumerate(ODD):
        assert site.raw.commit(group, "orders", 100 - number) == OK
    rows = by_id(site.whole("groups", lambda shown: set(ODD) <= set(by_id(shown))))
    for number, group in enumerate(ODD):
        assert rows[group]["lag"] == number
        assert columns([site.whole("group", id=group)], "id", "lag") == [(group, number)]
    assert site.refusal(404, "group", id="no\x1bne") == 'there is no group "no\\u{1b}ne"\n'
    assert "id is missing" in site.refusal(400, "group")


def test_transactions_of_all_nodes_open_ones_first(site):
    topic = site.raw.create(3)
    writers = [Writer(site.raw, 2, f"tx-{number}").started() for number in range(6)]
    assert writers[0].write(topic, 0, "v") == writers[0].end(COMMIT) == OK
    writers[0].wait_for("CompleteCommit")
    assert writers[5].write(topic, 0, "v") == writers[5].write(topic, 2, "v") == OK
    producer = Producer({"bootstrap.servers": site.bootstrap, "transactional.id": "stock", "log_level": 0})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, "v", partition=1)
    assert producer.flush(30) == 0
    coordinators = {writer.name: site.raw.coordinator(writer.name)[1].node_id for writer in writers}
    assert set(coordinators.values()) == {1, 2, 3}
    for node in site.admin_ports:
        # Rows are sorted by age, which each coordinator measures at a moment of its own.
        shown = site.whole("transactions", lambda shown: shown["rows"][0]["id"] == "tx-5", at=node)
        assert columns(shown["rows"], "id", "state", "is_open", "partitions") == [
            ("tx-5", "Ongoing", True, 2), ("stock", "Ongoing", True, 1), ("tx-0", "CompleteCommit", False, 0),
            *((f"tx-{number}", "Empty", False, 0) for number in range(1, 5)),
        ]
        rows = by_id(shown)
        assert {name: rows[name]["coordinator"] for name in coordinators} == coordinators
        oldest = rows["tx-5"]
        assert (oldest["producer_id"], oldest["timeout_ms"]) == (writers[5].id, 120_000)
        assert oldest["topics"] == [{"topic": topic, "partitions": [0, 2]}]
        assert 0 < oldest["age_ms"] < 120_000 and rows["tx-0"]["age_ms"] is None and shown["open"] == 2
    assert list(by_id(site.whole("transactions", state="CompleteCommit"))) == ["tx-0"]
    # Not "stock": librdkafka may look up its coordinator at any time, and a denial is fatal to it.
    with denied(site, (ResourceType.TRANSACTIONAL_ID, "tx-5"), (ResourceType.TOPIC, topic)):
        shown = site.whole("transactions", lambda shown: shown["total"] == 6)
        assert shown["open"] == 1 and columns(shown["rows"][:1], "id", "partitions", "topics") == [("stock", 0, [])]
    producer.abort_transaction(30)


def test_the_state_of_a_node_counts_no_lag_in_hidden_topics(site):
    group = next(name for n in range(100) if site.raw.coordinator(name := f"payroll-{n}", GROUP)[1].node_id == 1)
    # Node 1 has replicas of the first two partitions, and none of the third.
    for topic, partition in [("salaries", 0), ("orders", 0), ("orders", 1)]:
        assert site.raw.commit(group, topic, 4, partition=partition) == OK

    def shows(*expected):
        def rows(state):
            return [row for row in state["cluster"]["groups"] if row["id"] == group] if state["cluster"] else []

        site.until("state", lambda state: columns(rows(state), "lag", "offsets_without_lag") == [expected])

    try:
        shows(6 + 96, 1)
        with denied(site, (ResourceType.TOPIC, "orders")):
            shows(6, 0)
    finally:
        admin = site.admin()
        admin.delete_consumer_groups([group])[group].result(30)
        for node in site.admin_ports:
            site.whole("groups", lambda shown: group not in by_id(shown), at=node)


def test_acls_hide_groups_and_topics_from_lists_and_sums(site):
    with denied(site, (ResourceType.GROUP, "idle-00"), (ResourceType.TOPIC, "salaries")):
        acls = site.until("acls", lambda shown: shown["total"] == 4, filter="SALAR", sort="permission")
        assert acls["is_enforced"] and [row.pop("permission") + " " + row.pop("operation") for row in acls["rows"]] == [
            "ALLOW ALL", "DENY DESCRIBE",
        ]
        assert acls["rows"][0] == {"principal": "User:ANONYMOUS", "host": "*", "resource_type": "TOPIC",
                                   "pattern_type": "LITERAL", "resource_name": "salaries"}
        # The right to describe the cluster shows what ListGroups shows.
        shown = site.whole("groups")
        rows, total = by_id(shown), shown["total"]
        assert columns([rows["idle-00"], rows["old"], rows["new"]], "may_describe", "members", "topics", "lag") == [
            (False, None, None, None), (True, 1, 1, 460), (True, None, 1, 460),
        ]
        assert shown["lag"] == sum(row["lag"] or 0 for row in shown["rows"])
        assert "idle-00" not in by_id(site.whole("groups", topic="orders"))
        assert "an ACL must allow" in site.refusal(403, "group", id="idle-00")
        assert "an ACL must allow" in site.refusal(403, "groups", topic="salaries")
        old, new = (site.until("group", lambda shown: shown["lag"] == 460, id=group) for group in ["old", "new"])
        assert "salaries" not in json.dumps([old, new]) and old["total"] == 3 and len(old["members"]) == 1
        assert (new["members_total"], new["members"], new["lag"]) == (None, [], 460) and "new-app" not in json.dumps(new)
        assert "members are hidden" in new["warnings"][0]
    with denied(site, (ResourceType.GROUP, "idle-00"), (ResourceType.BROKER, "kafka-cluster")):
        assert "idle-00" not in by_id(site.whole("groups", lambda shown: shown["total"] == total - 1))
        for route in ["users", "acls"]:
            assert "to describe the cluster" in site.refusal(403, route)


def test_users_are_shown_to_those_who_may_describe_the_cluster(make_broker, certificates, tmp_path):
    port = free_port()
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="SASL_SSL")
    as_admin = command_config(tmp_path, client(broker, certificates, **ADMIN))
    run(broker, "user", "add", "alice", *as_admin, input="a\n")
    assert get_by_tls(certificates, port, "/console/users", "alice:a")[0] == 403
    run(broker, "acl", "add", "--user", "alice", "--cluster", "--operation", "describe", *as_admin)
    status, text = get_by_tls(certificates, port, "/console/users", "alice:a")
    assert status == 200, text
    mechanisms = [{"name": "SCRAM-SHA-256", "iterations": 4096}]
    assert json.loads(text)["rows"] == [
        {"name": "admin", "is_super_user": True, "mechanisms": mechanisms},
        {"name": "alice", "is_super_user": False, "mechanisms": mechanisms},
    ]
    # This broker has no internal topic yet.
    empty = json.loads(get_by_tls(certificates, port, "/console/transactions", "admin:admin:secret")[1])
    assert columns([empty], "rows", "warnings") == [([], [])]
    assert get_by_tls(certificates, port, "/console/group?id=none", "admin:admin:secret")[0] == 404
    # Clients need a password, and the console asks for none.
    port = free_port()
    start(make_broker, "SASL_PLAINTEXT", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="PLAINTEXT")
    for route in ["users", "acls", "transactions", "mirrors", "group?id=none"]:
        status, text = get(port, f"/console/{route}")
        assert status == 403 and "must log in" in text
    # The list of groups shows no more than the metrics do.
    assert columns([json.loads(get(port, "/console/groups")[1])], "rows", "warnings") == [([], [])]


def test_nodes_that_do_not_answer_are_named(site):
    while site.clients:
        site.clients.pop().close()
    Writer(site.raw, 2).started()
    site.node(3).signal(signal.SIGSTOP)
    shown = site.until("groups", missing=[3])
    assert shown["is_lag_partial"] and "node 3" in shown["unanswered"][0]["reason"]

    # Its groups move to the others. The partition that it alone has stays without a leader.
    site.node(3).kill()
    shown = site.until("groups", lambda shown: shown["matching"] == 12, missing=[3], filter="idle")
    assert columns(shown["rows"], "lag", "partitions_without_lag") == [(300 - 2 * n, 1) for n in range(12)]
    assert shown["is_lag_partial"] and "the lag of 12 partitions is unknown" in shown["warnings"][-1]
    # Not "idle-01": what node 2 says about it next is still shared for a second after its death.
    of_node_2 = next(row["id"] for row in shown["rows"] if row["coordinator"] == 2 and row["id"] != "idle-01")
    shown = site.until("group", missing=[3], id="idle-01")
    assert columns(shown["rows"], "committed", "end", "lag") == [(1, 100, 99), (1, 200, 199), (1, None, None)]

    # Without a quorum nobody takes over.
    site.node(2).kill()
    for route in ["groups", "transactions"]:
        # Node 2 may first be missing only from the ends of partitions, which are collected apart.
        warning = f"{route} may be missing: node 2 leads partition"
        site.until(route, lambda shown, warning=warning: any(w.startswith(warning) for w in shown["warnings"]), missing=[2, 3])
    status, text = site.request("group", id=of_node_2)
    assert status == 503 and "coordinator is not available: node 2" in text, text
