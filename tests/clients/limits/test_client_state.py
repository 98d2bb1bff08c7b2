"""State that clients leave in a broker (fetch sessions, group members) stays within its memory
limits."""

import struct
import time

import pytest
from confluent_kafka import Consumer
from frames import answer, connect, request, text
from probe import Probe
from timing import limit

MEMORY = "256MiB"
NOT_AVAILABLE = 15


@pytest.mark.alone
def test_fetch_sessions_of_many_partitions(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    before = broker.rss_mib()
    parts = b"".join(struct.pack(">iqqi", n, 0, 0, 1) for n in range(20_000))
    # Fetch 7: a new session of partitions that do not exist.
    body = struct.pack(">iiiibii", -1, 0, 1, 1, 0, 0, 0) + struct.pack(">i", 1) + text("n" * 200)
    body += struct.pack(">i", 20_000) + parts + struct.pack(">i", 0)
    with connect(broker) as connection:
        connection.settimeout(60)
        for _ in range(50):
            connection.sendall(request(1, 7, body))
            answer(connection)
    # Without a limit fifty sessions take 350 MiB.
    assert broker.rss_mib() - before < 150
    assert probe.finish() < limit(3)


def join(group, length, session_ms, member=""):
    """JoinGroup 3 with a subscription of `length` bytes."""
    protocols = struct.pack(">i", 1) + text("range") + struct.pack(">i", length) + b"m" * length
    return request(11, 3, text(group) + struct.pack(">ii", session_ms, 600_000) + text(member) + text("consumer") + protocols)


def asked(connection, message):
    connection.sendall(message)
    return answer(connection)


@pytest.mark.alone
def test_members_of_groups_that_say_much(make_broker):
    broker = make_broker(args=["--memory", MEMORY])
    probe = Probe(broker)
    with connect(broker) as early:
        early.settimeout(60)
        asked(early, request(10, 0, text("early")))
        while True:
            got = asked(early, join("early", 100, 60_000))
            (code, generation) = struct.unpack(">hi", got[8:14])
            if code == 0:
                break
            assert code in (14, 15, 16)
            time.sleep(0.2)
        # Protocol, leader id and member id follow; the member is the leader.
        begin = 14 + 2 + len("range")
        (length,) = struct.unpack(">h", got[begin : begin + 2])
        member = got[begin + 2 : begin + 2 + length].decode()
        before = broker.rss_mib()
        # Large members until the limit is reached, then smaller ones.
        for length, count in [(1_000_000, 150), (50_000, 30), (1_000, 30)]:
            codes = []
            for n in range(count):
                with connect(broker) as connection:
                    connection.settimeout(60)
                    got = asked(connection, join(f"g-{length}-{n}", length, 10_000))
                    codes += struct.unpack(">h", got[8:10])
            assert codes == sorted(codes) and set(codes) <= {0, NOT_AVAILABLE}
            assert codes[-1] == NOT_AVAILABLE
        # Without a limit they take 150 MB, even after they have disconnected.
        assert broker.rss_mib() - before < 80
        assert probe.finish() < limit(2)
        assert "refused a member of a group" in broker.log_text()

        # Existing members can still sync and rejoin with more data.
        def sync(generation):
            assigned = struct.pack(">i", 1) + text(member) + struct.pack(">i", 1_000) + b"a" * 1_000
            return asked(early, request(14, 1, text("early") + struct.pack(">i", generation) + text(member) + assigned))[8:10]

        assert sync(generation) == b"\0\0"
        got = asked(early, join("early", 2_000, 60_000, member))
        (code, generation) = struct.unpack(">hi", got[8:14])
        assert code == 0 and sync(generation) == b"\0\0"

    # A new consumer can join once the sessions of others have expired.
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "late", "auto.offset.reset": "earliest"})
    consumer.subscribe(["probe"])
    assert consumer.poll(1) is None
    assert consumer.poll(40).error() is None
    consumer.close()
