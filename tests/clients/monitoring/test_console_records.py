"""Records in the console of three nodes: pages, the live tail and search, over HTTP."""

import json
import os
import random
import signal
import urllib.parse

import pytest
from cluster import free_ports
from compacted import PROMPT, WHOLE_LOG
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewPartitions, NewTopic
from console_cluster import ConsoleCluster
from frames import connect
from monitoring import get
from raw_requests import produce as send
from record_batches import batch, record

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# Each node leads one partition, and has the only replica.
SPREAD = [[1], [2], [3]]


def running_cluster():
    """Nodes 1 and 2 have a console."""
    cluster = ConsoleCluster({**PROMPT, "log.retention.ms": -1, "min.insync.replicas": 1, "transaction.state.log.num.partitions": 1})
    cluster.node(2).settings["super.users"] = "User:ANONYMOUS"
    for number, port in cluster.admin_ports.items():
        cluster.node(number).console = port
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.cleanup()


cluster = pytest.fixture(running_cluster, scope="module", name="cluster")
# For a test that stops a node.
own_cluster = pytest.fixture(running_cluster, name="own_cluster")


def ask(node, route, status=200, **query):
    found, text = get(node.console, f"/console/{route}?{urllib.parse.urlencode(query)}")
    assert found == status, text
    return json.loads(text) if status == 200 else text


def is_served(cluster, topic, partitions):
    """Whether each console can read that many partitions."""
    answers = [cluster.request("browse", at, topic=topic, limit=1) for at in cluster.admin_ports]
    return all(status == 200 and len(json.loads(text)["partitions"]) == partitions for status, text in answers)


def create(cluster, topic, replicas=SPREAD, **config):
    admin = cluster.admin()
    admin.create_topics([NewTopic(topic, len(replicas), replica_assignment=replicas, config=config)])[topic].result(30)
    cluster.wait(f"{topic} has leaders", lambda: is_served(cluster, topic, len(replicas)))


def producer(cluster, **conf):
    return Producer({"bootstrap.servers": cluster.bootstrap, "message.max.bytes": 8 << 20, **conf})


def write(writer, topic, records):
    """Writes records, each given as the arguments of `produce`."""
    failures = []
    # With the metadata at hand, records do not wait a second for it.
    writer.list_topics(topic, timeout=30)
    for one in records:
        writer.produce(topic, on_delivery=lambda error, _: error and failures.append(error), **one)
    assert (writer.flush(30), failures) == (0, [])


def values(page):
    return [shown["value"] for shown in page["records"]]


def pages(node, topic, start, way, **query):
    """The values of all pages from `start` on, oldest first. `way` is "newer" or "older"."""
    page = ask(node, "browse", topic=topic, **start, **query)
    found = values(page)
    while page[f"has_{way}"]:
        assert page["problems"] == [] and len(page["records"]) <= query["limit"]
        page = ask(node, "browse", topic=topic, **{"after" if way == "newer" else "before": page[way]}, **query)
        found = found + values(page) if way == "newer" else values(page) + found
    return found


def search(node, topic, text, start=(), **query):
    """Takes steps until the search stops. Returns the last, with the findings of all."""
    step = ask(node, "search", topic=topic, text=text, **dict(start), **query)
    records, unreadable = step["records"], step["unreadable"]
    while step["state"] == "running":
        assert step["message"] is None
        step = ask(node, "search", topic=topic, text=text, cursor=step["cursor"], **query)
        records, unreadable = records + step["records"], unreadable + step["unreadable"]
    return {**step, "records": records, "unreadable": unreadable}


@pytest.fixture(scope="module")
def orders(cluster):
    """Values in the order of their times, 1,000 and up. They are spread unevenly, in every codec."""
    create(cluster, "orders", [[1, 2], [2, 3], [3, 1], [2, 1]])
    chance = random.Random(1)
    written = [f"order {number}" for number in range(300)]
    partitions = [chance.choice([0, 1, 1, 1, 2, 3]) for _ in written]
    for index, codec in enumerate(CODECS):
        some = [{"value": written[n], "partition": partitions[n], "timestamp": 1_000 + n} for n in range(60 * index, 60 * index + 60)]
        write(producer(cluster, **{"compression.type": codec, "linger.ms": 50}), "orders", some)
    return written, partitions


def test_any_node_merges_all_partitions_by_time(cluster, orders):
    written, partitions = orders
    for node in cluster.nodes[:2]:
        page = ask(node, "browse", topic="orders")
        assert (values(page), page["has_older"], page["has_newer"]) == (written[-50:], True, False)
    assert [p["high_watermark"] for p in page["partitions"]] == [partitions.count(p) for p in range(4)]
    assert [r["partition"] for r in page["records"]] == partitions[-50:]
    assert pages(node, "orders", {"from": "newest"}, "older", limit=37) == written
    assert pages(node, "orders", {"from": "oldest"}, "newer", limit=37) == written
    # Any node takes another's cursor.
    older = ask(cluster.node(1), "browse", topic="orders", before=page["older"])
    assert values(ask(cluster.node(2), "browse", topic="orders", after=older["newer"])) == written[-50:]


def test_a_page_starts_at_a_time_or_an_offset(cluster, orders):
    written, partitions = orders
    node = cluster.node(1)
    for number in range(25, 300, 60):
        page = ask(node, "browse", topic="orders", time=1_000 + number, limit=5)
        assert values(page) == written[number:number + 5]
        assert values(ask(node, "browse", topic="orders", before=page["older"], limit=5)) == written[number - 5:number]
    assert ask(node, "browse", topic="orders", time=5_000)["records"] == []
    later = [value for n, value in enumerate(written) if partitions[n] in (1, 2) and partitions[:n].count(partitions[n]) >= 30]
    assert pages(node, "orders", {"offset": 30}, "newer", partition="1-2", limit=100) == later
    remote = ask(node, "records", topic="orders", partition=2, last=1)
    last = max(n for n in range(300) if partitions[n] == 2)
    end = partitions.count(2)
    shown = {"offset": end - 1, "timestamp": 1_000 + last, "key": None, "value": written[last], "headers": []}
    assert remote == {"log_start": 0, "high_watermark": end, "last_stable_offset": end, "records": [shown], "next": end, "damage": None}


def test_a_tail_shows_what_is_new_and_counts_what_it_skips(cluster):
    create(cluster, "live")
    node, writer = cluster.node(1), producer(cluster)

    def arrive(numbers, partitions=3):
        write(writer, "live", [{"value": str(n), "partition": n % partitions, "timestamp": 1 + n} for n in numbers])

    def tail(page):
        return ask(node, "browse", topic="live", tail=page["newer"], limit=10)

    arrive(range(5))
    page = tail(ask(node, "browse", topic="live"))
    assert page["records"] == []
    arrive(range(5, 9))
    page = tail(page)
    assert (values(page), page["skipped"]) == (["5", "6", "7", "8"], 0)
    arrive(range(9, 100))
    page = tail(page)
    assert (values(page), page["skipped"]) == ([str(n) for n in range(90, 100)], 81)
    admin = cluster.admin()
    admin.create_partitions([NewPartitions("live", 4, [[2]])])["live"].result(30)
    cluster.wait("a fourth partition", lambda: is_served(cluster, "live", 4))
    arrive([103], partitions=4)
    assert [(r["partition"], r["value"]) for r in tail(page)["records"]] == [(3, "103")]


def test_read_committed_leaves_out_aborted_and_open_transactions(cluster):
    create(cluster, "ledger", [[2], [3]])
    writer = producer(cluster, **{"transactional.id": "ledger", "retry.backoff.ms": 20})
    writer.init_transactions(60)
    time, written = 0, []
    for outcome, count in [("commit", 3), ("abort", 80), ("commit", 2), ("abort", 80), ("open", 2)]:
        writer.begin_transaction()
        times = range(time + 1, (time := time + count) + 1)
        write(writer, "ledger", [{"value": f"{outcome} {t}", "partition": t % 2, "timestamp": t} for t in times])
        written += [f"{outcome} {t}" for t in times]
        if outcome != "open":
            getattr(writer, f"{outcome}_transaction")(60)
    node, committed = cluster.node(1), [value for value in written if value.startswith("commit")]
    assert pages(node, "ledger", {}, "older", limit=2, isolation="read_committed") == committed
    assert pages(node, "ledger", {"from": "oldest"}, "newer", limit=2, isolation="read_committed") == committed
    assert pages(node, "ledger", {}, "older", limit=100) == written
    assert sorted(values(search(node, "ledger", " ", isolation="read_committed"))) == sorted(committed)
    page = ask(node, "browse", topic="ledger", isolation="read_committed")
    writer.commit_transaction(60)

    def news():
        return values(ask(node, "browse", topic="ledger", isolation="read_committed", tail=page["newer"]))

    cluster.wait("the tail has the commit", lambda: news() == written[-2:])


def test_pages_pass_the_gaps_of_compaction(cluster):
    create(cluster, "latest", [[2]], **{"cleanup.policy": "compact"}, **{name: str(value) for name, value in WHOLE_LOG.items()})
    keys = ["first", *["again"] * 1_000, "middle", *["again"] * 1_000, "last"]
    write(producer(cluster, **{"batch.num.messages": 100}), "latest", [{"key": k, "value": f"{k} {n}"} for n, k in enumerate(keys)])
    node, kept = cluster.node(1), ["first 0", "middle 1001", "again 2001", "last 2002"]
    cluster.wait("the log is cleaned", lambda: values(ask(node, "browse", topic="latest", limit=5)) == kept, timeout=60)
    assert pages(node, "latest", {}, "older", limit=1) == kept
    assert pages(node, "latest", {"offset": 1}, "newer", limit=1) == kept[1:]
    assert search(node, "latest", "2002")["progress"]["offsets_done"] == len(keys)


def test_large_and_binary_values_are_cut_but_searched_whole(cluster):
    create(cluster, "blobs", [[2], [3]], **{"max.message.bytes": str(8 << 20)})
    binary = b"\xff" + os.urandom(1_500_000) + b"a needle"
    text = "é" * 1_500_000 + " a needle & <more>"
    write(producer(cluster), "blobs", [{"value": binary, "partition": 0, "timestamp": 1}])
    others = [{"value": text}, {"key": "a needle", "value": None}, {"value": "", "headers": [("h", None), ("i", "a needle")]},
              {"key": "a ne", "value": "edle"}]
    write(producer(cluster, **{"compression.type": "lz4"}), "blobs", [{**r, "partition": 1, "timestamp": 2} for r in others])
    node = cluster.node(1)
    first, second, tombstone, *_ = ask(node, "browse", topic="blobs")["records"]
    assert (first["value"], first["value_format"], first["value_bytes"]) == (f"0x{binary[:5_000].hex()}…", "hex", len(binary))
    assert (second["value"], second["value_format"], second["value_cut"]) == ("é" * 10_000 + "…", "text", True)
    assert (tombstone["key"], tombstone["key_cut"], tombstone["value"]) == ("a needle", False, None)
    found = sorted(search(node, "blobs", "a needle")["records"], key=lambda r: (r["partition"], r["offset"]))
    places = [("value", 1_500_001), ("value", 3_000_001), ("key", 0), ("header", 0)]
    assert [(r["match"]["in"], r["match"]["position"]) for r in found] == places
    assert found[1]["match"]["excerpt"] == "…" + "é" * 29 + " a needle & <more>"
    assert len(search(node, "blobs", "é a needle & <")["records"]) == 1


def test_a_page_of_long_values_is_shorter_and_loses_none(cluster):
    create(cluster, "long", [[2], [3]])
    written = [f"{n:03}" + "x" * 9_000 for n in range(300)]
    write(producer(cluster), "long", [{"value": v, "partition": int(n % 10 == 0), "timestamp": 1 + n} for n, v in enumerate(written)])
    node = cluster.node(1)
    assert 100 < len(ask(node, "browse", topic="long", limit=200)["records"]) < 120
    assert pages(node, "long", {}, "older", limit=200) == pages(node, "long", {"offset": 0}, "newer", limit=200) == written


def test_a_batch_that_decompresses_to_too_much_is_named(cluster):
    create(cluster, "bombs", [[2]])
    node = cluster.node(2)
    bomb = batch([record(0, value=bytes(20 << 20)), record(1, value=b"needle")], 4)
    with connect(node) as connection:
        connection.settimeout(60)
        for records in [batch([record(0, value=b"needle 1")]), bomb, batch([record(0, value=b"needle 2")], 4)]:
            assert send(connection, b"bombs", (0, records), acks=-1) == [0]
    message = "offsets 1 to 2 of partition 0 cannot be read: records unpack to more than 16777216 bytes"
    named = [{"partition": 0, "first_offset": 1, "last_offset": 2, "message": message}]
    found = search(node, "bombs", "needle")
    for shown in [ask(node, "browse", topic="bombs"), found]:
        assert (values(shown), shown["unreadable"]) == (["needle 1", "needle 2"], named)
    assert "1 batch could not be searched" in found["message"]


def test_a_search_finds_each_match_once(cluster, orders):
    written, _ = orders
    node = cluster.node(2)
    found = search(node, "orders", "7", limit=4)
    assert sorted(values(found)) == sorted(value for value in written if "7" in value)
    progress = {"records": 300, "matches": 57, "unreadable_batches": 0, "offsets_done": 300, "offsets_left": 0}
    assert (found["state"], {name: found["progress"][name] for name in progress}) == ("done", progress)
    assert sorted(values(search(node, "orders", "77", {"time": 1_100}))) == ["order 177", "order 277"]
    assert search(node, "orders", "order", {"last": 2})["progress"]["matches"] == 8


def test_a_search_stops_at_its_bound_and_is_continued(cluster):
    create(cluster, "hay")
    hay = [{"value": "hay " * 250, "partition": n % 3} for n in range(3_000)]
    write(producer(cluster, **{"batch.size": 16_000}), "hay", [*hay, {"value": "needle", "partition": 2}])
    node = cluster.node(1)
    stops = [search(node, "hay", "needle", max_bytes=600_000)]
    progress = stops[0]["progress"]
    assert stops[0]["state"] == "bounded" and 600_000 <= progress["bytes"] < 1_100_000
    assert progress["offsets_done"] == progress["records"] == 3_001 - progress["offsets_left"]
    assert stops[0]["message"].startswith("Found no match in ") and f"{progress['offsets_left']:,} offsets left" in stops[0]["message"]
    while stops[-1]["state"] == "bounded":
        stops.append(search(node, "hay", "needle", {"cursor": stops[-1]["cursor"]}, max_bytes=600_000))
    assert 3 <= len(stops) <= 6 and values(stops[-1]) == ["needle"]
    assert stops[-1]["message"] == "Found 1 match in 2.89 MiB (3,001 records). The search has reached the end."
    # A search is no consumer.
    [replica] = [p for p in ask(node, "state")["cluster"]["partitions"] if p["topic"] == "hay"]
    assert (replica["appended"] > 1_000_000, replica["read"]) == (True, 0)


def test_offsets_that_are_deleted_from_under_a_cursor_are_named(cluster):
    create(cluster, "trimmed", [[2]])
    write(producer(cluster), "trimmed", [{"value": f"v{n}"} for n in range(10)])
    node = cluster.node(1)
    page, step = ask(node, "browse", topic="trimmed", offset=0, limit=2), ask(node, "search", topic="trimmed", text="v", limit=2)
    admin = cluster.admin()
    for deleted in admin.delete_records([TopicPartition("trimmed", 0, 8)]).values():
        deleted.result(30)
    found = search(node, "trimmed", "v", {"cursor": step["cursor"]})
    named = ["offsets 2 to 7 of partition 0 cannot be read: the records have been deleted"]
    for shown in [*(ask(node, "browse", topic="trimmed", **{way: page["newer"]}) for way in ["after", "tail"]), found]:
        assert (values(shown), [one["message"] for one in shown["unreadable"]]) == (["v8", "v9"], named)
    assert "It missed 6 offsets that were deleted meanwhile." in found["message"]
    assert ask(node, "browse", topic="trimmed", **{"from": "oldest"})["unreadable"] == []


def test_bad_queries_and_cursors_are_explained(cluster, orders):
    node = cluster.node(1)
    cursor = ask(node, "browse", topic="orders")["older"]
    for route, status, words, query in [
        ("browse", 404, "there is no topic none", {"topic": "none"}),
        ("browse", 404, "has no partition 4: its last is 3", {"partition": "2-4"}),
        ("browse", 400, "a range such as", {"partition": "3-1"}),
        ("browse", 400, "limit must be from 1 to 200", {"limit": 201}),
        ("browse", 400, "only one of", {"offset": 1, "time": 1}),
        ("browse", 400, "newest or oldest", {"from": "middle"}),
        ("browse", 400, "read_committed or read_uncommitted", {"isolation": "some"}),
        ("browse", 400, "offset", {"offset": "x"}),
        ("browse", 400, "cursor is damaged", {"before": cursor[:-2]}),
        ("browse", 400, "cursor is damaged", {"tail": "%é"}),
        ("browse", 400, "other partitions", {"after": cursor, "partition": "1-3"}),
        ("search", 400, "text must have 1 to 1000 bytes", {}),
        ("search", 400, "text must have 1 to 1000 bytes", {"text": "é" * 501}),
        ("search", 400, "max_bytes must be", {"text": "a", "max_bytes": 0}),
        ("search", 400, "cursor is damaged", {"text": "a", "cursor": ""}),
    ]:
        assert words in ask(node, route, status, **{"topic": "orders", **query}), query
    for extreme in [-(2**63), 2**63 - 1]:
        for start in ["offset", "time"]:
            assert len(ask(node, "browse", topic="orders", **{start: extreme})["records"]) == (50 if extreme < 0 else 0)


def test_acls_apply_on_the_viewers_node_and_on_the_leaders(cluster):
    create(cluster, "secret")
    write(producer(cluster), "secret", [{"value": f"of node {n + 1}", "partition": n} for n in range(3)])
    cluster.limit("TOPIC", "secret", "DESCRIBE")
    cluster.wait("node 1 knows the ACL", lambda: cluster.request("browse", topic="secret")[0] == 403)
    assert "an ACL must allow" in ask(cluster.node(1), "search", 403, topic="secret", text="node", partition=1)
    assert "an ACL must allow" in ask(cluster.node(1), "records", 409, topic="secret", partition=1, last=1)
    # Only node 2 takes the viewer for a super user.
    node = cluster.node(2)
    cluster.wait("node 3 refuses", lambda: ask(node, "browse", topic="secret", partition=2)["problems"])
    for shown in [ask(node, "browse", topic="secret"), search(node, "secret", "node")]:
        assert values(shown) == ["of node 2"]
        assert [(p["partitions"], "an ACL must allow" in p["message"]) for p in shown["problems"]] == [([0], True), ([2], True)]


def test_a_leader_whose_clients_log_in_serves_no_stranger_of_another_node(make_cluster):
    cluster = make_cluster(count=2, start=False)
    for node, port in zip(cluster.nodes, free_ports(2)):
        node.console = port
        node.environment = {"MILLRACE_BOOTSTRAP_USER": "admin:secret-of-admin"}
        node.settings = {"admin.listen": f"127.0.0.1:{port}", "num.partitions": 2}
    cluster.node(2).settings |= {"security.protocol": "SASL_PLAINTEXT", "admin.security.protocol": "PLAINTEXT"}
    cluster.start_all()
    Producer({"bootstrap.servers": f"127.0.0.1:{cluster.node(1).port}"}).list_topics("open", timeout=30)

    def problems():
        return [p["message"].split(": ", 1)[1] for p in ask(cluster.node(1), "browse", topic="open")["problems"]]

    cluster.wait("a refusal", lambda: problems() == ["node 2 could not answer: its clients must log in, and so must you"])
    for route, query in [("browse", {}), ("search", {"text": "a"})]:
        assert "must log in" in ask(cluster.node(2), route, 403, topic="open", **query)
    shown = {}

    def both_have_answered():
        shown.update({node["node"]: node["settings"] is not None for node in ask(cluster.node(1), "cores")["nodes"]})
        return len(shown) == 2

    cluster.wait("both nodes answer", both_have_answered)
    assert shown == {1: True, 2: False}


def test_partitions_of_a_node_that_hangs_or_is_down_are_named(own_cluster):
    cluster = own_cluster
    create(cluster, "partly", [[1], [2], [3], [3]])
    write(producer(cluster), "partly", [{"value": f"in {n}", "partition": n, "timestamp": 1 + n} for n in range(4)])
    node, away = cluster.node(1), cluster.node(3)
    away.signal(signal.SIGSTOP)
    page = ask(node, "browse", topic="partly", partition="2-3")
    [problem] = page["problems"]
    assert (problem["partitions"], "node 3" in problem["message"]) == ([2, 3], True), problem
    away.kill()
    down = [{"partitions": [2, 3], "message": "partitions 2 and 3 have no leader: node 3 is down"}]
    cluster.wait("it is fenced", lambda: ask(node, "browse", topic="partly")["problems"] == down, timeout=60)
    page, found = ask(node, "browse", topic="partly", offset=0), search(node, "partly", "in")
    assert values(page) == sorted(values(found)) == ["in 0", "in 1"]
    assert (found["state"], found["problems"]) == ("incomplete", down)
    assert ask(node, "records", 409, topic="partly", partition=2, last=1) == "partition 2 has no leader: node 3 is down\n"
    # Both cursors remember that these partitions have not been read.
    away.is_paused = False
    away.launch().wait_ready()
    cluster.wait("it leads again", lambda: is_served(cluster, "partly", 4), timeout=60)
    assert values(ask(node, "browse", topic="partly", after=page["newer"])) == ["in 2", "in 3"]
    found = search(node, "partly", "in", {"cursor": found["cursor"]})
    assert (sorted(values(found)), found["state"]) == (["in 2", "in 3"], "done")
