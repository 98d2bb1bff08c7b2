"""The console finds a whole key and the hot keys, on three nodes and over HTTP."""

import pytest
from console_cluster import ConsoleCluster
from keyed import PARTITIONERS, avro_string, create, grow, orders, write
from registries import Registry, numbered


@pytest.fixture(scope="module")
def cluster():
    cluster = ConsoleCluster({"min.insync.replicas": 1})
    for node in cluster.nodes:
        node.registry = Registry()
        node.settings |= node.registry.settings
    try:
        cluster.start_all()
        yield cluster
    finally:
        cluster.cleanup()


def search(cluster, topic, **query):
    """Takes steps until the search is done. Returns the sorted values of all, and the last step."""
    cluster.until("browse", lambda page: not page["problems"], topic=topic, limit=1)
    values, step = [], {}
    while step.get("state") != "done":
        step = cluster.get("search", topic=topic, **query, **{"cursor": step["cursor"]} if step else {})
        assert step["state"] in ["running", "done"], step
        values += [record["value"] for record in step["records"]]
    return sorted(values), step


@pytest.mark.parametrize("partitioner", PARTITIONERS)
def test_a_partitioner_narrows_a_search_only_if_the_keys_fit_it(cluster, partitioner):
    topic = f"by-{partitioner}"
    create(cluster, topic, 12)
    placed = write(cluster, topic, orders(1_500, "new") + orders(1_500, "paid"), partitioner)
    own = placed[b"order-12"]
    values, step = search(cluster, topic, key="order-12")
    assert (values, step["progress"]["records"]) == (["new 12", "paid 12"], 3_000)
    assert f"all 12 partitions. Every key that was read fits the partitioner {partitioner}" in step["message"]
    for named in PARTITIONERS:
        values, step = search(cluster, topic, key="order-12", partitioner=named, limit=1)
        assert values == ["new 12", "paid 12"]
        if named == partitioner:
            assert step["only_partitions"] == [own] and f"covers only partition {own} of 12" in step["message"]
            assert step["progress"]["records"] == 2 * list(placed.values()).count(own) + 11 * 32
        else:
            assert step["progress"]["records"] == 3_000 and "all 12 partitions, because" in step["message"]
    assert "only the chosen partitions" in search(cluster, topic, key="order-12", partition=own)[1]["message"]


def test_added_partitions_hide_no_record(cluster):
    create(cluster, "grown", 4)
    before = write(cluster, "grown", orders(300, "old"))
    cursor = search(cluster, "grown", key="order-1", partitioner="java")[1]["cursor"]
    grow(cluster, "grown", 8)
    after = write(cluster, "grown", orders(300, "new"))
    cluster.until("browse", lambda page: len(page["partitions"]) == 8, topic="grown", limit=1)
    key = next(key for key in after if after[key] != before[key]).decode()
    values, step = search(cluster, "grown", key=key, partitioner="java")
    assert [value.split()[0] for value in values] == ["new", "old"] and "partitions were added" in step["message"]
    status, text = cluster.request("search", topic="grown", key="order-1", partitioner="java", cursor=cursor)
    assert status == 409 and "start it again" in text


def test_a_key_that_does_not_fit_widens_a_search_in_its_last_step(cluster):
    create(cluster, "mixed", 3)
    own = write(cluster, "mixed", orders(300, "first"))[b"order-12"]
    placed = {key: partition for key, partition in write(cluster, "mixed", orders(30, "second")).items() if partition != own}
    write(cluster, "mixed", [{"key": "order-12", "value": "elsewhere", "partition": (own + 1) % 3},
                             {"key": next(iter(placed)), "value": "stray", "partition": own}])
    # Each match ends a step.
    values, step = search(cluster, "mixed", key="order-12", partitioner="java", limit=1)
    assert values == ["elsewhere", "first 12", "second 12"] and f"of partition {own} is not where" in step["message"]


def test_a_key_with_a_schema_is_found_by_its_json(cluster):
    schema_id = cluster.node(1).registry.register("typed-key", numbered(1))
    create(cluster, "typed", 6)
    write(cluster, "typed", [{"key": avro_string(schema_id, f"order-{n}"), "value": str(n)} for n in range(50)])
    values, step = search(cluster, "typed", key="order-12", partitioner="java")
    assert values == ["12"] and "because the keys have a schema" in step["message"]


def test_text_is_found_as_the_page_shows_it_only_on_request(cluster):
    create(cluster, "shown", 1)
    write(cluster, "shown", [{"key": b"\xde\xad\xbe\xef", "value": "binary"}, {"key": (42).to_bytes(8), "value": "long"},
                             {"value": '{"n":1,"who":"bob"}'}, {"value": '{ "n" : 1,\n "who" : "bob" }'},
                             {"value": '{"n":1,"who":"bobby"}'}])
    for text, count in [("0xdeadbeef", 1), ("0xadbe", 1), ("42", 1), ('1,   "who": "bob"', 2), ("0x", 0)]:
        assert search(cluster, "shown", text=text)[0] == []
        assert len(search(cluster, "shown", text=text, as_shown="true")[0]) == count, text


def test_bad_queries_are_explained(cluster):
    create(cluster, "asked", 2)
    cursor = search(cluster, "asked", text="a")[1]["cursor"]
    for words, query in [
        ("only one of text and key", {"text": "a", "key": "a"}),
        ("partitioner needs key", {"text": "a", "partitioner": "java"}),
        ("rdkafka for CRC-32", {"key": "a", "partitioner": "crc"}),
        ("either partitions or a partitioner", {"key": "a", "partitioner": "java", "partition": 1}),
        ("at most 1000 bytes", {"key": "a" * 1_001}),
        ("cursor is damaged", {"key": "a", "cursor": cursor}),
        ("cursor is damaged", {"key": "a", "cursor": cursor + ".e30"}),
    ]:
        status, text = cluster.request("search", topic="asked", **query)
        assert status == 400 and words in text, query


def test_hot_keys_are_counted_in_the_newest_records(cluster):
    create(cluster, "hot", 3)

    def counted():
        return cluster.until("hot-keys", lambda found: not found["problems"], topic="hot")

    assert (counted()["keys"], counted()["records"]) == ([], 0)
    # The newest half of each partition is the sample.
    old = [{"key": "was-hot", "value": "x", "partition": partition} for partition in [0, 0, 1, 2] for _ in range(2_500)]
    new = [{"key": "is-hot", "value": "x", "partition": 0}] * 5_000
    new += [{"key": f"key-{n // 2}", "value": "x", "partition": 1} for n in range(2_500)]
    new += [{"value": "x", "partition": 2}] * 2_499 + [{"key": "é" * 500, "value": "x" * 500_000, "partition": 2}]
    write(cluster, "hot", old + new)
    found = counted()
    totals = {name: found[name] for name in ["records", "sample_offsets", "offsets", "records_without_key", "is_cut"]}
    assert totals == {"records": 10_000, "sample_offsets": 10_000, "offsets": 20_000, "records_without_key": 2_499, "is_cut": False}
    first, *others, large = found["keys"]
    assert (first["key"], first["partition"], first["records"], first["partition_records"]) == ("is-hot", 0, 5_000, 5_000)
    assert [key["records"] for key in others] == [2] * 9
    assert (large["key"], large["key_cut"], large["bytes"] > 500_000) == ("é" * 100 + "…", True, True)


def test_keys_need_the_right_to_read(cluster):
    create(cluster, "secret", 3)
    cluster.limit("TOPIC", "secret", "DESCRIBE")
    cluster.wait("node 1 knows the ACL", lambda: cluster.request("browse", topic="secret")[0] == 403)
    for route, query in [("hot-keys", {}), ("search", {"key": "a"})]:
        status, text = cluster.request(route, topic="secret", **query)
        assert status == 403 and "to read topic" in text
