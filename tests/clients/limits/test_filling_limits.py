"""Limits that fill up over time: they warn first, finished entries make room, and a failover fits."""

import json
import re
import subprocess
import urllib.request
from itertools import count

import pytest
from conftest import BINARY, ROOT, free_port
from transaction_requests import COMMIT, MOVED, OK, Client, Writer, wait

# One user has room for 206 such ids in 64 MiB.
LONG = 30_000
IDS = "transactional_id_bytes"


def get(port, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
        return response.read().decode()


def limits(port):
    """The metrics of each limit, by its name."""
    found = {}
    for metric, name, value in re.findall(r'(?m)^millrace_limit_(\w+)\{limit="(\w+)"\} (\S+)$', get(port, "/metrics")):
        found.setdefault(name, {})[metric] = float(value)
    return found


def status(broker, *arguments):
    command = [BINARY, "cluster", "status", "--bootstrap", broker.bootstrap, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout


def small_broker(make_broker):
    port = free_port()
    settings = {"cores": "1", "transaction.state.log.num.partitions": "3"}
    return make_broker(settings=settings, args=["--memory", "64MiB", "--admin-listen", f"127.0.0.1:{port}"]), port


def long_writers(client):
    return (Writer(client, 1, f"{number:0{LONG}}") for number in count())


def test_metrics_status_and_console_warn_before_a_limit_refuses(make_broker):
    broker, port = small_broker(make_broker)
    documented = (ROOT / "docs/reference/limits.md").read_text().split("\n## Warnings\n")[1].split("\n## ")[0]
    rows = [line.split("|")[1] for line in documented.splitlines() if line.startswith("| `")]
    assert set(re.findall(r"`(\w+)`", "".join(rows))) == set(limits(port))

    def warnings():
        near = json.loads(status(broker, "--output", "json"))["near_limits"]
        return [
            limits(port)[IDS]["used"] >= limits(port)[IDS]["warning"],
            any(row["name"] == IDS and row["node"] is not None for row in near),
            f"of its limit {IDS}" in status(broker),
            any(IDS in problem for problem in json.loads(get(port, "/console/overview"))["problems"]),
        ]

    writers = long_writers(Client(broker.bootstrap))
    for _ in range(160):
        next(writers).started()
    assert warnings() == [False] * 4
    for _ in range(10):
        next(writers).started()
    wait("all warn", lambda: warnings() == [True] * 4)
    assert next(error for error in map(Writer.init, writers) if error != OK) == "POLICY_VIOLATION"
    assert 0.99 < limits(port)[IDS]["used"] / limits(port)[IDS]["max"] <= 1


@pytest.mark.soak(only=True)
def test_finished_ids_make_room_and_their_producers_stay_fenced(make_broker):
    broker, port = small_broker(make_broker)
    client = Client(broker.bootstrap, repeats=MOVED | {"CONCURRENT_TRANSACTIONS"})
    client.create(name="t")
    pending = Writer(client, 1).started(timeout_ms=900_000)
    assert pending.write("t", 1, "pending") == OK
    used = []
    for _, writer in zip(range(230), long_writers(client), strict=False):
        assert [writer.init(), writer.write("t", 0, "a"), writer.end(COMMIT)] == [OK] * 3
        used.append(writer)
    assert float(re.search(r"(?m)^millrace_transactional_id_evictions_total (\S+)", get(port, "/metrics"))[1]) >= 24
    broker.kill()
    broker.start()
    assert client.describe(used[0].name) == "TRANSACTIONAL_ID_NOT_FOUND"
    assert [used[0].init(), used[-1].end(COMMIT)] == ["PRODUCER_FENCED", OK]
    assert [pending.end(COMMIT), client.settled("t", 1), len(client.settled("t"))] == [OK, ["pending"], 230]
    assert Writer(client, 1, used[0].name).init() == OK


def test_a_node_that_stands_in_for_another_has_room_for_both(make_cluster):
    topics = ("offsets.topic", "transaction.state.log")
    cluster = make_cluster(settings={f"{topic}.num.partitions": "3" for topic in topics}, start=False)
    ports = [free_port() for _ in cluster.nodes]
    for node, port in zip(cluster.nodes, ports, strict=True):
        node.settings = {**node.settings, "admin.listen": f"127.0.0.1:{port}"}
    cluster.start_all()
    client = Client(cluster.bootstrap)
    client.create(name="t")
    writer = Writer(client, 1).started()
    assert [writer.write_offset("g", "t", 1), writer.end(COMMIT)] == [OK, OK]

    def room(ports):
        """In units of one node's limit, which is 3/4 of an eighth of its memory."""
        names = (IDS, "group_member_bytes", "committed_offset_bytes")
        return [sum(limits(port)[name]["max"] for port in ports) / (24 << 20) for name in names]

    assert room(ports) == [3] * 3
    cluster.node(3).kill()
    wait("the others have its room", lambda: room(ports[:2]) == [3] * 3)
