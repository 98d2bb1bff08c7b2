"""The console's routes for nodes, cores, topics and charts, on a cluster."""

import contextlib
import functools
import http.client
import json
import signal
import subprocess
import time

import pytest
from cluster import free_ports
from commands import run
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import NewTopic
from conftest import BINARY
from frozen_folders import PREVIOUS, needs_previous
from logins import ADMIN, AUTHORIZER, client, command_config, start
from monitoring import get, get_by_tls
from timing import wait

# Records in the partitions of "orders".
RECORDS = [10, 20, 30]
# A write-back pads segments to blocks of 4 KiB, so topics with less than a block in each partition have equal sizes.
RECORD_BYTES = 1_000


def filled(cluster):
    cluster.create("orders", 3, **{"retention.ms": 3_600_000})
    admin, notes = cluster.admin(), NewTopic("Order-notes", 3, replica_assignment=[[1], [2], [3]])
    admin.create_topics([notes])["Order-notes"].result(30)
    cluster.create("busy", 3)
    cluster.create("secret", 5)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for partition, count in enumerate(RECORDS):
        for _ in range(count):
            producer.produce("orders", b"x" * RECORD_BYTES, partition=partition)
        producer.produce("Order-notes", b"x", partition=partition)
    producer.produce("secret", b"x" * 900_000)
    assert producer.flush(60) == 0
    # It exists only after a test has used a group.
    cluster.limit("TOPIC", "__consumer_offsets")
    cluster.limit("TOPIC", "Order-notes", "DESCRIBE")
    # Last, so that a node that hides it has the other ACLs too.
    cluster.limit("TOPIC", "secret")
    for at in (1, 2):
        cluster.until("topics", lambda found: found["total"] == 3, at)
    return cluster


@pytest.fixture(scope="module")
def cluster(console_cluster):
    return filled(console_cluster)


def names(found):
    return [row["name"] for row in found["rows"]]


@pytest.mark.parametrize("at", [1, 2])
def test_any_node_shows_all_nodes_and_counts_no_hidden_topic(cluster, at):
    found = cluster.until("overview", lambda found: not found["problems"] and found["bytes"] > 3 * RECORD_BYTES * sum(RECORDS), at)
    assert (found["me"], found["topics"], found["partitions"], found["offline"]) == (at, 3, 9, 0)
    assert found["viewer"] == {"principal": "User:ANONYMOUS", "is_restricted": True, "sees_nodes": True}
    assert found["racks"] == [{"name": f"rack-{n}", "nodes": [n]} for n in (1, 2, 3)]
    assert [(n["id"], n["state"], n["cores"], n["address"]) for n in found["nodes"]] == [
        (node.number, "up", node.cores, f"127.0.0.1:{node.port}") for node in cluster.nodes]
    assert [sum(node[key] for node in found["nodes"]) for key in ("leads", "replicas")] == [9, 21]
    assert found["bytes"] < 3 * 900_000


def test_topics_have_the_sums_of_all_leaders_and_are_sorted_and_paged(cluster):
    found = cluster.until("topics", lambda found: [row["records"] for row in found["rows"]] == [3, sum(RECORDS)], filter="order")
    assert [(row["name"], row["partitions"], row["replicas"], row["is_partial"]) for row in found["rows"]] == [
        ("Order-notes", 3, 1, False), ("orders", 3, 3, False)]
    assert names(cluster.until("topics", filter="order", sort="bytes", order="desc")) == ["orders", "Order-notes"]
    second = cluster.get("topics", filter="ORDER", offset=1, limit=1)
    assert (names(second), second["total"], second["matching"]) == (["orders"], 3, 2)
    none = cluster.get("topics", filter="secret")
    assert (names(none), none["total"], none["matching"]) == ([], 3, 0)


def test_a_topic_has_its_replicas_and_settings(cluster):
    found = cluster.until("topic", lambda found: found["records"] == sum(RECORDS), 2, name="orders")
    leaders = [partition.leader for _, partition in sorted(cluster.partitions("orders").items())]
    assert [(row["leader"], row["log_start"], row["high_watermark"]) for row in found["rows"]] == [
        (leader, 0, count) for leader, count in zip(leaders, RECORDS)]
    assert sorted((replica["node"], replica["log_end"]) for replica in found["rows"][2]["replicas"]) == [(1, 30), (2, 30), (3, 30)]
    settings = {setting["name"]: (setting["value"], setting["source"]) for setting in found["settings"]}
    assert [settings[name] for name in ("retention.ms", "min.insync.replicas", "cleanup.policy")] == [
        ("3600000", "topic"), ("2", "static"), ("delete", "default")]
    assert [setting["readable"] for setting in found["settings"] if setting["name"] == "retention.ms"] == ["1h"]
    for sort in ("records", "partition"):
        last = cluster.until("topic", name="orders", sort=sort, order="desc", limit=2)
        assert ([row["records"] for row in last["rows"]], last["records"]) == ([30, 20], sum(RECORDS))


def test_acls_hide_topics_and_settings_on_every_route(cluster):
    assert cluster.request("topic", name="secret") == (403, 'an ACL must allow User:ANONYMOUS to describe topic "secret"\n')
    notes = cluster.get("topic", name="Order-notes")
    assert (notes["settings"], notes["may_read"]) == (None, False) and "describe the settings of" in notes["settings_hidden"]
    cores = cluster.until("cores", lambda found: all(all(node["cores"]) and node["partitions"] for node in found["nodes"]))
    assert "secret" not in json.dumps(cores)
    for node in cores["nodes"]:
        assert sum(core["replicas"] for core in node["cores"]) == len(node["partitions"]) == 7
    state = cluster.until("state", lambda found: found["cluster"] and all(found["cores"]))
    assert "secret" not in json.dumps(state) and "orders" in json.dumps(state)
    assert (sum(core["partitions"] for core in state["cores"]), state["cluster"]["topics_left_out"]) == (7, 0)


@pytest.mark.parametrize(("route", "status", "reason"), [
    ("topic?name=%3Cb%3E+%C3%A9", 404, 'there is no topic "<b> é"'),
    ("topic", 400, "the parameter name is missing"),
    ("topic?name=%FF", 400, "not percent-encoded UTF-8"),
    ("topics?sort=colour", 400, "use one of name, partitions"),
    ("topics?order=up", 400, "asc or desc"),
    ("topics?limit=1001", 400, "at most 1000"),
    ("topics?offset=-1", 400, '"-1" is not a valid value for offset'),
    ("topics?limit=1&limit=2", 400, "given twice"),
    ("topics?fitler=a", 400, "this route takes filter"),
    ("cores?node=9", 404, "the cluster has no node 9"),
    ("nothing", 404, "no route /console/nothing"),
])
def test_errors_are_sentences(cluster, route, status, reason):
    found, text = get(cluster.admin_ports[1], f"/console/{route}")
    assert found == status and reason in text, text


def test_charts_have_what_happened_before_they_were_opened(cluster):
    producer = Producer({"bootstrap.servers": cluster.bootstrap})

    def after_some_records(holds):
        def check(found):
            for partition in range(3):
                producer.produce("busy", b"x" * 200, partition=partition)
            assert producer.flush(60) == 0
            return holds(found)

        return check

    busy = cluster.until("topics", after_some_records(lambda found: found["rows"] and found["rows"][0]["records_in"]), filter="busy")
    assert 200 < busy["rows"][0]["bytes_in"] / busy["rows"][0]["records_in"] < 300
    found = cluster.until("history", after_some_records(lambda found: all(any(node["records_in"]) for node in found["nodes"])))
    times, total = found["times"], found["cluster"]
    assert times == list(range(times[0], times[-1] + 1, 5_000)) and abs(times[-1] - found["at_ms"]) < 30_000
    at = max(range(len(times)), key=lambda at: total["records_in"][at] or 0)
    assert total["records_in"][at] == pytest.approx(sum(node["records_in"][at] or 0 for node in found["nodes"]), abs=0.01)
    assert any(0 < p50 <= p99 for p50, p99 in zip(total["produce_p50"], total["produce_p99"]) if p50)


def test_a_normal_join_is_no_error(cluster):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(60).error() is None
    consumer.close()

    def joins(found):
        return [api for node in found["nodes"] for api in node["requests"] if api["api"] == "JoinGroup"]

    # The first of two requests gets MEMBER_ID_REQUIRED.
    found = cluster.until("cores", lambda found: sum(api["count"] for api in joins(found)) >= 2)
    assert "MemberIdRequired" not in json.dumps(found)
    cluster.until("history", lambda found: any(found["cluster"]["bytes_out"]))


def test_a_paused_node_and_a_killed_node_are_named_and_the_rest_is_shown(own_console_cluster):
    cluster = filled(own_console_cluster)
    cluster.node(3).signal(signal.SIGSTOP)
    found = cluster.until("topics", missing=[3], filter="notes")
    assert found["unanswered"][0]["reason"] in ("node 3 has not responded in 1.5 s", "node 3 is down")
    assert (found["rows"][0]["records"], found["rows"][0]["is_partial"]) == (2, True)
    cluster.node(3).kill()
    found = cluster.until("overview", lambda found: found["offline"] and "node 3 is down" in found["problems"], missing=[3])
    assert [(node["state"], node["cores"]) for node in found["nodes"]] == [("up", 2), ("up", 1), ("down", None)]
    assert "1 partition is offline" in found["problems"] and found["under_replicated"] >= 3
    cluster.until("overview", lambda found: found["problems"] == json.loads(cluster.command("status", "--output", "json"))["problems"], missing=[3])
    assert [node["node"] for node in cluster.until("cores", missing=[3])["nodes"]] == [1, 2]
    assert [node["node"] for node in cluster.until("history", missing=[3])["nodes"]] == [1, 2]
    orders = cluster.until("topic", lambda found: [row["high_watermark"] for row in found["rows"]] == RECORDS, missing=[3], name="orders")
    assert [(r["is_in_sync"], r["bytes"]) for r in orders["rows"][0]["replicas"] if r["node"] == 3] == [(False, None)]
    offline = cluster.get("topic", name="Order-notes", filter="offline")
    assert [(row["leader"], row["records"]) for row in offline["rows"]] == [(None, None)]


def test_the_status_names_a_node_that_has_just_paused_and_no_hidden_topic(own_console_cluster):
    cluster = own_console_cluster
    admin = cluster.admin()
    admin.create_topics([NewTopic("lonely", 1, 1)])["lonely"].result(30)
    cluster.wait("it is an obstacle", lambda: "lonely" in cluster.command("status"))
    cluster.limit("TOPIC", "lonely")
    cluster.wait("it is hidden", lambda: "lonely" not in cluster.command("status", "--output", "json"))

    nodes = json.loads(cluster.command("status", "--output", "json"))["nodes"]
    leader = next(node for node in nodes if node["quorum"] == "leader")
    paused = next(node["node"] for node in nodes if node is not leader)
    cluster.node(paused).signal(signal.SIGSTOP)
    command = [BINARY, "cluster", "status", "--output", "json", "--bootstrap", leader["address"]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 3, done.stdout + done.stderr
    assert any(f"node {paused} " in problem for problem in json.loads(done.stdout)["problems"])


@needs_previous
def test_the_consoles_of_two_releases_show_each_other(make_cluster):
    cluster, ports = make_cluster(count=2, start=False), free_ports(2)
    cluster.node(1).binary = PREVIOUS
    for node, port in zip(cluster.nodes, ports, strict=True):
        node.settings = {"admin.listen": f"127.0.0.1:{port}", "offsets.topic.num.partitions": 2,
                         "transaction.state.log.num.partitions": 2}
    cluster.start_all()
    admin = cluster.admin()
    admin.create_topics([NewTopic("t", 2, replica_assignment=[[1, 2], [2, 1]])])["t"].result(30)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "id"})
    producer.init_transactions(60)
    producer.begin_transaction()
    for partition in (0, 1):
        producer.produce("t", b"value", partition=partition)
    producer.commit_transaction(60)
    run(cluster, "group", "seek", "g", "--topic", "t", "--to", "beginning")

    def is_complete(port, route, rows, count):
        status, text = get(port, f"/console/{route}")
        found = json.loads(text) if status == 200 else None
        return found and not found.get("unanswered") and len(found[rows]) == count

    routes = [("overview", "nodes", 2), ("history", "nodes", 2), ("cores", "nodes", 2), ("topics?internal=false", "rows", 1),
              ("topic?name=t", "rows", 2), ("groups", "rows", 1), ("group?id=g", "rows", 2), ("transactions", "rows", 1),
              ("browse?topic=t", "records", 2), ("search?topic=t&text=value", "records", 2)]
    for port in ports:
        for route in routes:
            cluster.wait(f"both nodes contribute to {route[0]}", functools.partial(is_complete, port, *route), 60)


def test_a_connection_in_use_ends_with_a_response_that_says_so(console_cluster):
    """The limit on a connection's time would otherwise cut a request."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", console_cluster.admin_ports[1], timeout=30)) as connection:
        is_last = []
        while not any(is_last):
            connection.request("GET", "/livez")
            response = connection.getresponse()
            response.read()
            is_last.append(response.getheader("Connection") == "close")
            time.sleep(0.1)
    assert not is_last[0]


def test_an_answer_larger_than_a_call_arrives_in_parts(make_cluster):
    cluster, (port,) = make_cluster(count=2, start=False), free_ports(1)
    cluster.node(1).settings = {"admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    # Names are repeated for each replica: 3,000 of them take more than 1 MiB.
    name = "n" * 249
    admin = cluster.admin()
    admin.create_topics([NewTopic(name, 3_000, replica_assignment=[[2]] * 3_000)])[name].result(60)
    shown = []

    def is_complete():
        shown[:] = [row for node in json.loads(get(port, "/console/cores?node=2")[1])["nodes"] for row in node["partitions"]]
        return len(shown) == 3_000

    cluster.wait("all replicas are shown", is_complete, 60)
    assert [(row["topic"], row["partition"]) for row in shown] == [(name, partition) for partition in range(3_000)]
    assert len(json.dumps(shown, separators=",:")) > 1 << 20


def test_a_viewer_with_a_password_has_the_rights_of_that_user(make_broker, certificates, tmp_path):
    (port,) = free_ports(1)
    broker = start(make_broker, "SASL_SSL", ssl_keystore_location=certificates / "broker.pem", authorizer_class_name=AUTHORIZER,
                   super_users="User:admin", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="SASL_SSL")
    as_admin = command_config(tmp_path, client(broker, certificates, **ADMIN))
    run(broker, "user", "add", "alice", *as_admin, input="a\n")
    for topic in ("open", "secret"):
        run(broker, "topic", "create", topic, *as_admin)
    for resource in (["--cluster"], ["--topic", "open"]):
        run(broker, "acl", "add", "--user", "alice", "--operation", "describe", *resource, *as_admin)

    def seen_by(login, route):
        return get_by_tls(certificates, port, f"/console/{route}", login)[1]

    for route in ("topics", "cores", "state"):
        assert get_by_tls(certificates, port, f"/console/{route}", None)[0] == 401
        wait("all is shown", lambda route=route: '"secret"' in seen_by("admin:admin:secret", route))
        # The second viewer asks while what was collected for the first is still shared.
        of_admin, of_alice = seen_by("admin:admin:secret", route), seen_by("alice:a", route)
        assert ("super.users" in of_admin) == (route != "topics"), of_admin
        assert '"secret"' not in of_alice and "super.users" not in of_alice, of_alice
        wait("her topic is shown", lambda route=route: '"open"' in seen_by("alice:a", route))


def test_a_stranger_sees_no_settings_where_clients_must_log_in(make_broker, tmp_path):
    (port,) = free_ports(1)
    broker = start(make_broker, "SASL_PLAINTEXT", admin_listen=f"127.0.0.1:{port}", admin_security_protocol="PLAINTEXT")
    run(broker, "topic", "create", "orders", *command_config(tmp_path, client(broker, **ADMIN)))
    found = json.loads(get(port, "/console/topic?name=orders")[1])
    assert (found["settings"], found["may_read"]) == (None, False) and "must log in" in found["settings_hidden"]
    nodes = []
    wait("the node responds", lambda: nodes.extend(json.loads(get(port, "/console/cores")[1])["nodes"]) or nodes)
    assert [node["settings"] for node in nodes] == [None]
    assert json.loads(get(port, "/console/state")[1])["settings"] == []


def test_the_overview_does_not_count_a_full_disk_as_a_copy(own_console_cluster):
    cluster = own_console_cluster
    cluster.create("orders", 1, **{"min.insync.replicas": 2})
    cluster.until("overview", lambda overview: overview["survives"]["any_node"])
    cluster.node(3).kill()
    cluster.node(3).settings = {**cluster.node(3).settings, "disk.free.bytes.min": 1 << 50}
    cluster.node(3).launch().wait_ready()
    overview = cluster.until("overview", lambda overview: "the disk of node 3 is full" in str(overview["survives"]))
    assert not overview["survives"]["any_node"]
