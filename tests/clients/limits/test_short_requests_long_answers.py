"""Small requests that ask for huge responses neither exhaust the memory nor delay other clients."""

import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from frames import asked, compact, connect, flexible, is_closed, request, text, uvarint
from probe import Probe
from raw_requests import create, metadata, produce
from record_batches import plain_batch
from timing import limit

MEMORY = "256MiB"
OFFSETS_TOO_LARGE = 28
POLICY_VIOLATION = 44


def describe_configs(resources):
    """DescribeConfigs 4 of topics (2) and brokers (4), with synonyms and documentation."""
    named = b"".join(bytes([kind]) + compact(name) + b"\0\0" for kind, name in resources)
    return flexible(32, 4, uvarint(len(resources) + 1) + named + b"\1\1")


@pytest.mark.alone
def test_names_that_stand_in_a_request_many_times(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    asked(broker, create(["t"]))
    before = broker.rss_mib()
    once = asked(broker, describe_configs([(4, "0"), (2, "t")]))
    assert asked(broker, describe_configs([(4, "0"), (2, "t")] * 40_000)) == once
    many = 90_000
    for key, version, begin, end in [(15, 5, b"", b"\0"), (10, 4, b"\0", b""), (16, 4, b"", b"")]:
        empty = asked(broker, flexible(key, version, begin + uvarint(2) + b"\x01" + end))
        assert asked(broker, flexible(key, version, begin + uvarint(many + 1) + b"\x01" * many + end)) == empty
    # Without limits the first request takes 3 GiB and 11 s.
    assert broker.rss_mib() - before < 120
    assert probe.finish() < limit(2)


@pytest.mark.alone
def test_settings_of_very_many_topics(make_broker):
    broker = make_broker(args=["--memory", "64MiB"], settings={"cores": 1})
    probe = Probe(broker)
    names = [f"t-{n}" for n in range(2_000)]
    topics = b"".join(compact(name) + struct.pack(">ih", 1, 1) + b"\1\1\0" for name in names)
    made = asked(broker, flexible(19, 5, uvarint(len(names) + 1) + topics + struct.pack(">i?", 60_000, False)))
    # Tagged field 0 of a topic without settings is their error.
    without_settings = made.count(b"\0\1\0\2" + struct.pack(">h", POLICY_VIOLATION))
    described = asked(broker, describe_configs([(2, name) for name in names]))
    assert described.count(b"ask for fewer at once") == without_settings
    assert 0 < without_settings < len(names)
    assert probe.finish() < limit(2)


@pytest.mark.alone
def test_producers_of_a_partition_that_is_named_many_times(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    with connect(broker) as connection:
        connection.settimeout(60)
        for producer in range(1_000):
            assert produce(connection, b"probe", (0, plain_batch(producer=(producer, 0, 0)))) == [0]
    before = broker.rss_mib()
    describe = lambda times: flexible(61, 0, uvarint(2) + compact("probe") + uvarint(times + 1) + struct.pack(">i", 0) * times + b"\0")
    once = asked(broker, describe(1))
    assert len(once) > 1_000 * 20
    # It would have been 2 GB.
    assert asked(broker, describe(90_000)) == once
    assert broker.rss_mib() - before < 60
    assert probe.finish() < limit(2)


@pytest.mark.alone
def test_long_answers_that_nobody_reads(make_broker):
    broker = make_broker(args=["--memory", MEMORY], settings={"cores": 1})
    probe = Probe(broker)
    # Long names make a long response for little CPU time: a reader waits until 300 of these are built.
    asked(broker, create([f"{number:0249}" for number in range(850)]))
    all_topics = request(3, 1, struct.pack(">i", -1))
    length = len(asked(broker, all_topics))
    assert length > 200_000
    before, waiting = broker.rss_mib(), []
    for _ in range(300):
        connection = socket.socket()
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        connection.settimeout(10)
        connection.connect(("127.0.0.1", broker.port))
        connection.sendall(all_topics * 2)
        waiting.append(connection)
    peak, longest = 0, 0
    for _ in range(10):
        began = time.monotonic()
        assert len(asked(broker, all_topics)) == length, "whoever reads is answered"
        longest = max(longest, time.monotonic() - began)
        peak = max(peak, broker.rss_mib())
        time.sleep(0.2)
    for connection in waiting:
        connection.close()
    # One of each of them takes 75 MB.
    assert peak - before < 60
    assert longest < limit(5) and probe.finish() < limit(2)
    assert "their clients do not read" in broker.log_text()


@pytest.mark.alone
def test_commits_that_are_longer_than_the_log_takes(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    asked(broker, request(10, 0, text("g")))
    time.sleep(1)

    def commit(group, partitions):
        one = struct.pack(">iqi", 0, 5, -1) + compact("") + b"\0"
        topics = uvarint(2) + compact("probe") + uvarint(partitions + 1) + one * partitions + b"\0"
        head = compact(group) + struct.pack(">i", -1) + compact("") + b"\0"
        return asked(broker, flexible(8, 8, head + topics))

    def codes(got, partitions):
        return struct.unpack(">" + "ihx" * partitions, got[-7 * partitions - 2 : -2])[1::2]

    before = broker.rss_mib()
    assert set(codes(commit("g" * 32_000, 8_000), 8_000)) == {OFFSETS_TOO_LARGE}
    assert set(codes(commit("g", 8_000), 8_000)) == {0}
    assert set(codes(commit("g" * 32_000, 8), 8)) == {0}
    # Without limits it takes 600 MiB of memory and 256 MB on disk.
    assert broker.rss_mib() - before < 100
    assert probe.finish() < limit(2)


@pytest.mark.alone
def test_elements_are_bounded_by_the_memory(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    before, peak = broker.rss_mib(), 0
    names = metadata([f"bad name {n}" for n in range(90_000)])
    with ThreadPoolExecutor(20) as clients:
        answers = [clients.submit(asked, broker, names) for _ in range(20)]
        for received in answers:
            assert len(received.result(60)) > 90_000 * 10
            peak = max(peak, broker.rss_mib())
    # Only one response is built at a time.
    assert peak - before < 250
    with connect(broker) as connection:
        connection.settimeout(30)
        connection.sendall(flexible(10, 4, b"\0" + uvarint(500_001) + b"\x01" * 500_000))
        assert is_closed(connection)
    until = time.monotonic() + 5
    while "more than 100000 elements of arrays" not in broker.log_text():
        assert time.monotonic() < until
        time.sleep(0.05)
    assert probe.finish() < limit(5)
