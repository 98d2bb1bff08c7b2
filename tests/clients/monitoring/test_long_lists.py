"""Metrics and the console have a total for every lagging group, and count what they leave out."""

import json
import struct
import subprocess

import pytest
from browser import CHROMIUM, console_tab, needs_chromium
from cluster import Cluster
from commands import run
from confluent_kafka import ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import NewPartitions
from conftest import ROOT, free_port
from frames import answer, connect, request, text
from monitoring import get, records, samples
from playwright.sync_api import expect
from timing import wait

GROUPS, PARTITIONS = 1_100, 10
FIND_COORDINATOR, OFFSET_COMMIT = 10, 8


def fill(bootstrap, partitions, count):
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in range(partitions * count):
        producer.produce("t", "x", partition=number % partitions)
    assert producer.flush(60) == 0


def commits(connection, group, offset):
    """Whether an offset is committed for all partitions."""
    body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">qi", -1, 1) + text("t") + struct.pack(">i", PARTITIONS)
    body += b"".join(struct.pack(">iq", partition, offset) + text("") for partition in range(PARTITIONS))
    connection.sendall(request(OFFSET_COMMIT, 2, body))
    return answer(connection)[-2:] == b"\0\0"


def by_group(found, name):
    return {dict(labels)["group"]: value for (metric, *labels), value in found.items() if metric == name}


@pytest.fixture
def monitored(make_broker):
    port = free_port()
    return make_broker(settings={"admin.listen": f"127.0.0.1:{port}"}), port


def test_a_commit_of_no_offset_is_no_lag(monitored):
    broker, port = monitored
    run(broker, "topic", "create", "t", "--partitions", PARTITIONS)
    fill(broker.bootstrap, PARTITIONS, 3)
    with connect(broker) as connection:
        connection.sendall(request(FIND_COORDINATOR, 0, text("g")))
        answer(connection)
        for offset, lag in [(1, 2 * PARTITIONS), (-1, 0)]:
            wait("it is committed", lambda offset=offset: commits(connection, "g", offset))
            found = samples(port, "/metrics/partitions")
            assert by_group(found, "millrace_group_total_lag") == {"g": lag}


def test_every_lagging_group_has_a_total(monitored):
    broker, port = monitored
    run(broker, "topic", "create", "t", "--partitions", PARTITIONS)
    fill(broker.bootstrap, PARTITIONS, GROUPS)
    with connect(broker) as connection:
        connection.sendall(request(FIND_COORDINATOR, 0, text("g0")))
        answer(connection)
        for number in range(GROUPS):
            wait("the offsets are committed", lambda number=number: commits(connection, f"g{number}", GROUPS - number))
    found = samples(port, "/metrics/partitions")
    assert by_group(found, "millrace_group_total_lag") == {f"g{number}": number * PARTITIONS for number in range(GROUPS)}
    assert by_group(found, "millrace_group_lag") == {f"g{number}": number for number in range(GROUPS - 500, GROUPS)}
    left_out = [found[f"millrace_{what}_without_metrics",] for what in ["group_offsets", "groups", "partitions"]]
    assert left_out == [GROUPS * PARTITIONS - 5_000, 0, 0]

    state = json.loads(get(port, "/console/state")[1])["cluster"]
    most_behind = [(f"g{number}", number * PARTITIONS) for number in reversed(range(100, GROUPS))]
    assert [(group["id"], group["lag"]) for group in state["groups"]] == most_behind
    assert state["groups_left_out"] == 100
    if CHROMIUM:
        with console_tab(port) as tab:
            page = tab.open("#/groups?sort=lag&order=desc")
            expect(tab.column("Group").first).to_have_text("g1099")
            page.get_by_role("link", name="Last").click()
            expect(page.locator(".pager")).to_contain_text("1,051 to 1,100 of 1,100")
            expect(tab.column("Group").last).to_have_text("g0")


@needs_chromium
def test_the_page_says_how_many_replicas_and_headers_it_leaves_out(monitored):
    broker, port = monitored
    run(broker, "topic", "create", "t", "--partitions", 3_007)
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("t", "x", partition=0, headers={f"h{number}": "v" for number in range(130)})
    assert producer.flush(60) == 0
    record, = records(port, "topic=t&partition=0&offset=0")["records"]
    assert (len(record["headers"]), record["headers_left_out"]) == (100, 30)
    with console_tab(port) as tab:
        page = tab.open("?topic=t&partition=0")
        page.locator(".record button").click()
        expect(page.locator(".record-body")).to_contain_text("(30 more are not shown)")
        tab.open("#/cores?node=0")
        expect(page.get_by_text("7 replicas with little traffic are not shown.", exact=True)).to_be_visible()


@pytest.fixture
def spread():
    """The samples of each node, of a group that is 3 + 4 + 5 records behind in partitions on three nodes.
    It has no offset in a fourth partition."""
    cluster, ports = Cluster(start=False), []
    try:
        for node in cluster.nodes:
            ports.append(free_port())
            node.settings = {**node.settings, "admin.listen": f"127.0.0.1:{ports[-1]}"}
        cluster.start_all()
        cluster.create("t", 3, 1, **{"min.insync.replicas": "1"})
        fill(cluster.bootstrap, 3, 10)
        admin = cluster.admin()
        admin.create_partitions([NewPartitions("t", 4)])["t"].result(60)
        offsets = ConsumerGroupTopicPartitions("g", [TopicPartition("t", number, 7 - number) for number in range(3)])
        admin.alter_consumer_group_offsets([offsets])["g"].result(60)
        yield [samples(port, "/metrics/partitions") for port in ports]
    finally:
        cluster.cleanup()


def test_the_total_includes_partitions_of_other_nodes(spread, tmp_path):
    coordinator, = (found for found in spread if by_group(found, "millrace_group_total_lag"))
    assert by_group(coordinator, "millrace_group_total_lag")["g"] in (3, 4, 5)
    assert by_group(coordinator, "millrace_group_offsets_without_lag") == {"g": 2}
    assert sorted(by_group(found, "millrace_group_led_lag")["g"] for found in spread) == [3, 4, 5]
    series = [{"series": name + "{" + "".join(f'{label}="{value}",' for label, value in labels) + f'instance="{node}"}}', "values": f"{sample}+0x2"}
              for node, found in enumerate(spread) for (name, *labels), sample in found.items()]
    expected = [{"labels": 'group:millrace_lag:max{group="g"}', "value": 12}]
    test = {"interval": "1m", "input_series": series,
            "promql_expr_test": [{"expr": "group:millrace_lag:max", "eval_time": "1m", "exp_samples": expected}]}
    (tmp_path / "rules.yml").write_text(json.dumps({"rule_files": [str(ROOT / "scripts/observability/alerts.yml")], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "rules.yml"], check=True)
