"""`millrace consume --key` and `--until`, on records that a stock client has written."""

import re

import pytest
from commands import millrace, start
from confluent_kafka import Producer
from keyed import PARTITIONERS, avro_string, create, grow, orders, write
from registries import numbered, with_registry


def consume(broker, *arguments, code=0):
    """The printed lines, and standard error."""
    out, error = millrace("consume", *arguments, "--bootstrap", broker.bootstrap, code=code)
    return out.decode().splitlines(), error


@pytest.mark.parametrize("partitioner", PARTITIONERS)
def test_a_search_of_all_partitions_names_the_partitioner_that_reads_only_one(broker, partitioner):
    topic = f"by-{partitioner}"
    create(broker, topic, 12)
    placed = write(broker, topic, orders(1_000, "new") + orders(1_000, "paid"), partitioner)
    own = placed[b"order-12"]
    lines, error = consume(broker, topic, "--key", "order-12")
    assert lines == ["new 12", "paid 12"]
    assert "found 2 records with this key\n" in error and "covers all 12 partitions." in error
    assert f"fits the partitioner {partitioner}: name it to read only partition {own}." in error
    for named in PARTITIONERS:
        lines, error = consume(broker, topic, "--key", "order-12", "--partitioner", named)
        assert lines == ["new 12", "paid 12"]
        assert (f"covers only partition {own} of 12" if named == partitioner else "covers all 12 partitions, because") in error
    assert consume(broker, topic, "--key", "order-12", "--last", 1)[0] == ["paid 12"]
    assert consume(broker, topic, "--key", "order-12", "--last", 1, "--partitioner", partitioner)[0] == ["paid 12"]
    lines, error = consume(broker, topic, "--key", "order-12", "--max-messages", 1)
    assert lines == ["new 12"] and "stopped before the end" in error and "fits" not in error
    lines, error = consume(broker, topic, "--key", "order-12", "--partition", (own + 1) % 12)
    assert lines == [] and f"covers only partition {(own + 1) % 12}" in error


def test_records_from_before_partitions_were_added_are_found(broker):
    create(broker, "grown", 4)
    before = write(broker, "grown", orders(300, "old"))
    grow(broker, "grown", 8)
    after = write(broker, "grown", orders(300, "new"))
    # Its new partition has only keys that fit.
    key = next(key for key in after if after[key] != before[key]).decode()
    lines, error = consume(broker, "grown", "--key", key, "--partitioner", "java")
    assert sorted(line.split()[0] for line in lines) == ["new", "old"]
    assert re.search(r"covers all 8 partitions, because the key at offset \d+ of partition [0-3] .* partitions were added", error)


def test_a_second_producer_is_noticed_and_what_is_not_read_is_said(broker):
    create(broker, "mixed", 5)
    own = write(broker, "mixed", orders(1_000, "first"))[b"order-12"]
    write(broker, "mixed", [{"key": "order-12", "value": "placed", "partition": (own + 1) % 5}])
    lines, error = consume(broker, "mixed", "--key", "order-12", "--partitioner", "java")
    assert lines == ["first 12"] and "a later record that a producer has put elsewhere is not found" in error
    lines, error = consume(broker, "mixed", "--key", "order-12")
    assert sorted(lines) == ["first 12", "placed"] and "fits" not in error
    # Only the key's own partition shows this producer.
    write(broker, "mixed", orders(100, "second"), "rdkafka")
    lines, error = consume(broker, "mixed", "--key", "order-12", "--partitioner", "java")
    assert sorted(lines) == ["first 12", "placed", "second 12"] and f"of partition {own} is not where" in error


def test_binary_integer_and_empty_keys_are_found(broker):
    create(broker, "binary", 30)
    keys = {"bytes": b"\xde\xad\xbe\xef", "int": (-7).to_bytes(4, signed=True), "long": (-7).to_bytes(8, signed=True),
            "text": b"-7", "empty": b"", "null": None}
    write(broker, "binary", [{"key": key, "value": name} for name, key in keys.items()])
    for options in [[], ["--partitioner", "java"]]:
        for key, expected in [("0xdeadbeef", ["bytes"]), ("-7", ["int", "long", "text"]), ("", ["empty"]), ("0xdead", [])]:
            assert sorted(consume(broker, "binary", "--key", key, *options)[0]) == expected


def test_a_key_with_a_schema_is_found_by_its_json_or_reported(make_broker):
    broker = with_registry(make_broker)
    schema_id = broker.registry.register("typed-key", numbered(1))
    create(broker, "typed", 6)
    write(broker, "typed", [{"key": avro_string(schema_id, f"order-{n}"), "value": str(n)} for n in range(50)])
    lines, error = consume(broker, "typed", "--key", "order-12", "--partitioner", "java")
    assert lines == ["12"] and "all 6 partitions, because the keys have a schema" in error
    lines, error = consume(broker, "typed", "--key", "0x" + avro_string(schema_id, "order-12").hex(), "--partitioner", "java")
    assert lines == ["12"] and "covers only partition" in error
    write(broker, "typed", [{"key": avro_string(999, "order-12"), "value": "unknown"}])
    lines, error = consume(broker, "typed", "--key", "order-12")
    assert lines == ["12"] and "only compared as bytes: schema 999" in error


def test_a_key_is_followed(broker):
    create(broker, "followed", 3)
    write(broker, "followed", orders(20, "old"))
    with start(broker, "consume", "followed", "--key", "order-1", "--follow", "--max-messages", 2) as process:
        assert process.stdout.readline() == "old 1\n"
        write(broker, "followed", orders(20, "new"))
        assert process.stdout.read() == "new 1\n"
    assert process.returncode == 0


def test_until_ends_before_an_offset_or_a_time(broker):
    create(broker, "timed", 2)
    write(broker, "timed", [{"value": str(n), "partition": n % 2, "timestamp": 1_000 * (n + 1)} for n in range(20)])

    def printed(*options):
        lines, error = consume(broker, "timed", *options)
        assert error == ""
        return sorted(map(int, lines))

    assert printed("--from", 2, "--until", 4) == [4, 5, 6, 7]
    assert printed("--until", "1970-01-01T00:00:06Z") == [0, 1, 2, 3, 4]
    assert printed("--until", "1970-01-01T00:00:06Z", "--last", 1) == [3, 4]
    assert printed("--until", 99) == printed("--until", "1h") == list(range(20))
    assert printed("--until", 0) == []
    # A group commits no more than it has printed.
    assert printed("--until", 3, "--group", "timed") == list(range(6))
    assert printed("--until", 2, "--group", "timed") == []
    assert printed("--group", "timed") == list(range(6, 20))
    assert "--until is not after --from" in consume(broker, "timed", "--from", 4, "--until", 4, code=1)[1]
    assert "looks like a time" in consume(broker, "timed", "--until", 1_700_000_000_000, code=1)[1]
    assert "in the future" in consume(broker, "timed", "--until", "2200-01-01")[1]


def test_until_does_not_wait_for_an_open_transaction(broker):
    create(broker, "held", 1)
    write(broker, "held", orders(2, "plain"))
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "holder"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("held", "open")
    assert producer.flush(60) == 0
    assert consume(broker, "held", "--until", 2) == (["plain 0", "plain 1"], "")
    lines, error = consume(broker, "held", "--until", 3)
    assert lines == ["plain 0", "plain 1"] and "open transaction at offset 2" in error
    producer.abort_transaction(60)


def test_options_that_would_lose_records_or_never_end_are_refused(broker):
    for options in ["--key a --group g", "--key a --share g", "--partitioner java", "--key a --partitioner java --follow",
                    "--key a --partitioner crc", "--until 5 --follow", "--until 5 --share g"]:
        consume(broker, "any", *options.split(), code=2)
