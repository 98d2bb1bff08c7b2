"""`millrace consume` and `millrace produce`: several topics, the last records, copies through JSON,
and which lines a failure leaves written. Stock clients write the originals and read the copies."""

import json
import os
import pty
import select
import subprocess
import time

import compacted
import pytest
from commands import BOM, completed, produce, run, start
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from conftest import Broker
from frames import answer, connect, text
from raw_requests import fetch
from timing import wait

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def broker():
    broker = Broker(settings=compacted.PROMPT).start()
    yield broker
    broker.cleanup()


def create(broker, topic, partitions=1, *settings):
    run(broker, "topic", "create", topic, "--partitions", partitions, *(f"--config={it}" for it in settings))


def write(broker, topic, records):
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(30) == 0


def stored(broker, topic):
    """The records of each partition, as librdkafka reads them."""
    settings = {"group.id": "judge", "enable.partition.eof": True, "enable.auto.commit": False, "fetch.wait.max.ms": 5}
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, **settings})
    found = [[] for _ in consumer.list_topics(topic, 30).topics[topic].partitions]
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(len(found))])
    ended = set()
    while len(ended) < len(found):
        message = consumer.poll(30)
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add(message.partition())
        else:
            found[message.partition()].append((message.key(), message.value(), message.headers(), message.timestamp()[1]))
    consumer.close()
    return found


def values(broker, topic):
    return sorted(value for partition in stored(broker, topic) for _, value, _, _ in partition)


def kcat(broker, *arguments, **options):
    return subprocess.run(["kcat", "-b", broker.bootstrap, *arguments], capture_output=True, timeout=60, check=True, **options).stdout


def lines(*records):
    return "".join(json.dumps(record) + "\n" for record in records)


def consumed(broker, *arguments):
    return sorted(run(broker, "consume", *arguments).splitlines())


def test_several_topics_are_printed_with_their_names_and_committed_each(broker):
    for topic, count in [("north", 3), ("south", 5)]:
        create(broker, topic, 2)
        write(broker, topic, [{"value": str(n), "partition": n % 2} for n in range(count)])
    everything = [f"north\t{n}" for n in range(3)] + [f"south\t{n}" for n in range(5)]
    assert consumed(broker, "north", "south") == everything
    assert consumed(broker, "north,south", "--partition", 1, "--format", r"%v\n") == ["1", "1", "3"]
    assert consumed(broker, "north", "south", "--share", "workers") == everything
    assert consumed(broker, "north", "south", "--group", "both") == everything
    judge = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "both"})
    committed = judge.committed([TopicPartition(topic, p) for topic in ("north", "south") for p in (0, 1)], 30)
    judge.close()
    assert [partition.offset for partition in committed] == [2, 1, 3, 2]
    write(broker, "north", [{"value": "new", "partition": 0}])
    assert consumed(broker, "north", "south", "--group", "both") == ["north\tnew"]

    for mode in ([], ["--group", "g"], ["--share", "s"]):
        failed = completed("consume", "north", "west", *mode, "--bootstrap", broker.bootstrap)
        assert (failed.returncode, failed.stdout) == (1, "") and "topic west does not exist" in failed.stderr, failed


def test_a_followed_topic_is_not_repeated_when_another_is_made_again(broker):
    for topic in ("stays", "goes"):
        create(broker, topic, 3)
        write(broker, topic, [{"value": f"{n}", "partition": n % 3} for n in range(9)])
    process = start(broker, "consume", "stays", "goes", "--last", 1, "--follow", "--max-messages", 8)
    try:
        first = sorted(process.stdout.readline() for _ in range(6))
        assert first == [f"{topic}\t{n}\n" for topic in ("goes", "stays") for n in (6, 7, 8)]
        run(broker, "topic", "delete", "goes")
        create(broker, "goes", 3)
        for topic in ("goes", "stays"):
            write(broker, topic, [{"value": "new"}])
            assert process.stdout.readline() == f"{topic}\tnew\n"
        assert process.wait(30) == 0
    finally:
        process.kill()


def test_the_last_records_are_counted_without_markers_and_aborted_records(broker):
    create(broker, "marked", 2)
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "marker"})
    producer.init_transactions(30)
    for name, count, end in [("a", 9, "commit"), ("b", 1, "commit"), ("x", 30, "abort"), ("open", 1, None)]:
        producer.begin_transaction()
        for n in range(count):
            producer.produce("marked", f"{name}{n}", partition=0)
        assert producer.flush(30) == 0
        if end:
            getattr(producer, f"{end}_transaction")(30)
    write(broker, "marked", [{"value": "other", "partition": 1}])

    def last(count):
        done = completed("consume", "marked", "--last", count, "--bootstrap", broker.bootstrap)
        assert done.returncode == 0 and "marked-0 has an open transaction" in done.stderr, done
        return sorted(done.stdout.splitlines())

    assert last(3) == ["a7", "a8", "b0", "other"]
    assert len(last(11)) == 11
    assert last(0) == []
    assert consumed(broker, "marked", "--isolation", "read_uncommitted", "--partition", 0, "--last", 2) == ["open0", "x29"]
    producer.abort_transaction(30)
    assert completed("consume", "marked", "--last", 1, "--group", "g").returncode == 2


def test_the_last_records_are_counted_without_the_gaps_of_compaction(broker):
    create(broker, "table", 1, "cleanup.policy=compact", *(f"{name}={it}" for name, it in compacted.WHOLE_LOG.items()))
    written = compacted.write(broker, "table", [(key, key) for key in [b"a", b"b", b"c", *[b"d"] * 200, b"e"]])
    compacted.wait_for(broker, "table", compacted.latest(written))
    assert run(broker, "consume", "table", "--last", 4, "--format", "%o:%v ") == "1:b 2:c 202:d 203:e "


def test_a_duration_counts_back_from_now_and_the_format_has_headers(broker):
    create(broker, "timed")
    now = int(time.time() * 1000)
    headers = [("id", "1"), ("none", None), ("id", "2")]
    write(broker, "timed", [{"value": f"{age}h", "timestamp": now - age * HOUR_MS, "headers": headers} for age in (50, 2, 0)])
    assert consumed(broker, "timed", "--from", "2d") == ["0h", "2h"]
    assert consumed(broker, "timed", "--from", "-1h30m", "--group", "timed") == ["0h"]
    assert consumed(broker, "timed", "--from", "1h", "--format", "%h|%h{id}|%h{absent}|%v") == ["id=1,none,id=2|2||0h"]
    for option, wrong, said in [("--from", "-5", "--last"), ("--from", "2026-01-31T12:00", "zone"), ("--format", "%h{%k}", "NAME")]:
        refused = completed("consume", "timed", option, wrong)
        assert refused.returncode == 2 and said in refused.stderr, refused


def test_a_copy_through_json_has_the_same_records(broker):
    fields = [None, b"", b"\x00\xff\n", "größer\r\n\u2028\ufeff\0".encode(), b"null"]
    headers = [("twice", value) for value in fields] + [("", b"nameless")]
    now = int(time.time() * 1000)
    originals = [{"key": key, "value": value} for key in fields for value in fields]
    for topic in ("original", "copy", "by-key"):
        create(broker, topic, 3)
    write(broker, "original", [
        {**record, "partition": n % 3, "timestamp": now - n * 7919 % 1000, "headers": headers[: n % 7]}
        for n, record in enumerate(originals)
    ])
    saved = run(broker, "consume", "original", "--output", "json")
    summary = json.loads(run(broker, "produce", "copy", "--input", "json", "--keep-partition", "--output", "json", input=saved))
    assert stored(broker, "copy") == stored(broker, "original")
    assert summary == {
        "records": 25,
        "written_lines": [{"first": 1, "last": 25}],
        "uncertain_lines": [],
        "partitions": [
            {"topic": "copy", "partition": p, "records": count, "first_offset": 0, "last_offset": count - 1}
            for p, count in enumerate([9, 8, 8])
        ],
        "error": None,
    }

    run(broker, "produce", "by-key", "--input", "json", "--new-timestamps", "--header", "via=copy", input=saved)
    copies = [(p, record) for p, partition in enumerate(stored(broker, "by-key")) for record in partition]
    assert len(copies) == 25 and len({(p, key) for p, (key, *_) in copies if key is not None}) == 4
    assert all(headers[-1] == ("via", b"copy") and timestamp > now for _, (_, _, headers, timestamp) in copies)


def test_a_header_name_that_is_not_utf8_is_copied(broker):
    for topic in ("odd", "odd-copy"):
        create(broker, topic)
    kcat(broker, "-P", "-t", "odd", "-H", b"\xffname=v", input=b"x\n")
    saved = run(broker, "consume", "odd", "--output", "json")
    assert json.loads(saved)["headers"] == [{"key": "\ufffdname", "key_base64": "/25hbWU=", "value": "v"}]
    run(broker, "produce", "odd-copy", "--input", "json", input=saved)
    assert kcat(broker, "-C", "-t", "odd-copy", "-c", "1", "-f", "%h") == b"\xffname=v"


def test_lines_go_to_the_topics_and_partitions_that_they_name(broker):
    for topic in ("left", "right"):
        create(broker, topic, 2)
    keep = ["produce", "--input", "json", "--keep-topic", "--keep-partition"]
    good = [{"topic": "left", "partition": 1, "value": "l"}, {"topic": "right", "partition": 0, "value": "r"}]
    cases = [({"topic": "middle"}, "topic middle does not exist"), ({"partition": 2}, "no partition 2"),
             ({"topic": None}, "no topic"), ({"topic": ""}, "no valid name"), ({"partition": None}, "no partition for")]
    for change, said in cases:
        error = run(broker, *keep, input=lines(*good, {**good[0], **change}, *good), code=1)
        assert "line 3 is refused" in error and said in error and "lines 1 to 2 were written, and no later" in error, error
    assert [[value for _, value, _, _ in it] for it in stored(broker, "left") + stored(broker, "right")] == [
        [], [b"l"] * 5, [b"r"] * 5, []]
    for wrong in (["left", "--keep-partition"], ["left", "--input", "json", "--raw"], ["--input", "json"], ["--keep-topic"]):
        assert completed("produce", *wrong, input="").returncode == 2, wrong


def codecs_of(broker, topic):
    """The number of each batch's codec, from a Fetch v4."""
    connection = connect(broker)
    connection.sendall(fetch(topic.encode()))
    response = answer(connection)
    connection.close()
    # The batches follow the topic's name and 34 bytes about the partition.
    batches = response[response.index(text(topic)) + len(text(topic)) + 34 :]
    while batches:
        yield batches[22] & 7
        batches = batches[12 + int.from_bytes(batches[8:12]) :]


def test_batches_are_stored_with_the_codec(broker):
    create(broker, "packed")
    codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
    for codec in codecs:
        run(broker, "produce", "packed", "--compression", codec, input=codec * 1000)
    assert values(broker, "packed") == sorted(codec.encode() * 1000 for codec in codecs)
    assert list(codecs_of(broker, "packed")) == [0, 1, 2, 3, 4]


def test_a_malformed_line_is_named_and_ends_the_input(broker):
    create(broker, "typos", 3)
    cases = [
        (b'{"vaule": "x"}', "unknown field `vaule`"),
        (b'{"value": "x", "headers": [{"name": "a"}]}', "unknown field `name`"),
        (b'{"value": "x", "value": "y"}', "duplicate field"),
        (b'{"key": "k"}', "the value is missing"),
        (b'{"value": {"a": 1}}', "expected a string"),
        (b'{"value": "x", "timestamp": "today"}', "expected a whole number"),
        (b'{"value": "x", "value_base64": "eA=="}', "both as text and in Base64"),
        (b'{"value_base64": "!"}', "not valid Base64"),
        (b'{"value": "\xe9"}', "byte 12 is not UTF-8"),
        (b'{"value": "x"} {"value": "y"}', "trailing characters at column 16"),
        (b'{"value": "x', "cut off"),
        (b'["t", 0, 0, 0, "k"]', "one JSON object"),
        (b'{"value": "x", "timestamp": -2}', "before 1970"),
    ]
    for line, said in cases:
        code, error = produce(broker, "typos", b'{"value": "before"}\n\n' + line + b'\n{"value": "after"}\n', "--input", "json")
        assert code == 1 and error.startswith("millrace: line 3 is ") and said in error, error
        assert error.endswith("line 1 was written, and no later line\n") and error.count("\n") == 1, error
    assert values(broker, "typos") == [b"before"] * len(cases)


def test_json_from_windows_reads_as_a_clean_file_or_is_refused(broker):
    create(broker, "saved")
    saved = '{"value": "ä"}\r\n \r\n\r\n{"value": "b"}'
    assert produce(broker, "saved", BOM + saved.encode(), "--input", "json") == (0, "")
    for encoding in ("utf-16", "utf-16-le"):
        code, error = produce(broker, "saved", saved.encode(encoding), "--input", "json")
        assert code == 1 and "iconv" in error and "--raw" not in error and "no line was written" in error, error
    assert values(broker, "saved") == [b"b", "ä".encode()]


@pytest.mark.parametrize(
    ("setting", "change"),
    [
        ("max.message.bytes=20000", {"value": "x" * 20000}),
        ("cleanup.policy=compact", {"key": None}),
        ("message.timestamp.before.max.ms=3600000", {"timestamp": 1}),
        ("message.timestamp.after.max.ms=3600000", {"timestamp": 1 << 50}),
    ],
    ids=["size", "key", "past", "future"],
)
def test_no_partition_gets_a_line_after_one_that_the_broker_refuses(broker, setting, change):
    topic = f"refusing-{setting.partition('=')[0]}"
    create(broker, topic, 4, setting)
    records = [{"key": str(n), "value": f"{n:04}"} for n in range(1000)]
    records[300] |= change
    failed = completed("produce", topic, "--input", "json", "--output", "json", "--bootstrap", broker.bootstrap, input=lines(*records))
    assert failed.returncode == 1 and failed.stderr.startswith("millrace: line 301 is refused"), failed
    assert failed.stderr.endswith("lines 1 to 300 were written, and no later line\n"), failed
    summary = json.loads(failed.stdout)
    assert summary["written_lines"] == [{"first": 1, "last": 300}] and summary["error"] in failed.stderr
    assert values(broker, topic) == [b"%04d" % n for n in range(300)]


def test_an_unforeseen_refusal_lists_the_lines_that_were_written(broker):
    create(broker, "lowered", 4)
    process = start(broker, "produce", "lowered", "--key-separator", ":", "--output", "json")
    process.stdin.write("1:1\n")
    process.stdin.flush()
    wait("it has read the settings", lambda: values(broker, "lowered"))
    run(broker, "config", "set", "topic", "lowered", "max.message.bytes=5000")
    out, error = process.communicate("".join(f"{n}:{'x' * 6000 if n == 5 else n}\n" for n in range(2, 100)), timeout=60)
    summary = json.loads(out)
    written = [n for it in summary["written_lines"] for n in range(it["first"], it["last"] + 1)]
    assert process.returncode == 1 and "line 5 is refused" in error and summary["uncertain_lines"] == [], error
    assert sorted(map(int, values(broker, "lowered"))) == written and written[:4] == [1, 2, 3, 4]


def test_progress_is_shown_on_a_terminal(broker, tmp_path, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    create(broker, "slow")
    (screen, terminal), (other_screen, other_terminal) = pty.openpty(), pty.openpty()
    with open(tmp_path / "out", "w") as file:
        consuming = start(broker, "consume", "slow", "--follow", stdout=file, stderr=terminal)
    producing = start(broker, "produce", "slow", stderr=other_terminal)
    try:
        producing.stdin.write("a\nb\n")
        producing.stdin.flush()
        for watched in (screen, other_screen):
            seen = b""
            while b" 2 records" not in seen:
                assert select.select([watched], [], [], 30)[0], seen
                seen += os.read(watched, 4096)
        assert producing.communicate(timeout=30)[0] == "" and (tmp_path / "out").read_text() == "a\nb\n"
    finally:
        for process in (consuming, producing):
            process.kill()
            process.wait(30)
        for descriptor in (screen, terminal, other_screen, other_terminal):
            os.close(descriptor)
