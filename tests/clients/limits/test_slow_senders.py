"""Clients that announce a large request and send little of it, or whose request waits, do not take
memory from others."""

import struct
import threading
import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from frames import connect, frame, request, text
from raw_requests import heartbeat, joined, waiting_fetch
from timing import limit

# Of which a few MB are for requests.
MEMORY = "64MiB"
LARGE = 7_000_000


@pytest.fixture
def narrow(make_broker):
    broker = make_broker(settings={"memory": MEMORY, "cores": 1})
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for future in admin.create_topics([NewTopic("quiet", 1, 1), NewTopic("busy", 1, 1)]).values():
        future.result(10)
    return broker


def slowest(broker, seconds=2.0, size=600_000):
    """Produces small and large records in turn, each on a new connection; returns the longest
    time."""
    worst = 0.0
    producer = Producer({"bootstrap.servers": broker.bootstrap, "acks": "all", "linger.ms": 0, "message.max.bytes": 1 << 20})
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for value in [b"x", b"x" * size]:
            failed = []
            began = time.monotonic()
            producer.produce("busy", value, on_delivery=lambda e, m: failed.append(e))
            assert producer.flush(20) == 0 and failed == [None]
            worst = max(worst, time.monotonic() - began)
    return worst


@pytest.mark.alone
def test_lengths_that_are_only_stated(narrow):
    drips = [connect(narrow) for _ in range(30)]
    for connection in drips:
        connection.sendall(struct.pack(">i", LARGE) + b"\0")
    stop = threading.Event()

    def drip():
        while not stop.wait(0.5):
            for connection in drips:
                connection.sendall(b"\0")

    thread = threading.Thread(target=drip, daemon=True)
    thread.start()
    try:
        assert slowest(narrow) < limit(1)
    finally:
        stop.set()
        thread.join()
        for connection in drips:
            connection.close()


# Requests of up to 2 MiB have 3 MiB. Two slow senders exceed that, and one leaves room for the producer.
@pytest.mark.parametrize(
    "senders, stated, sent, longest",
    [(6, LARGE, 2_500_000, 1), (2, 1_900_000, 1_800_000, 10)],
    ids=["larger", "as large"],
)
@pytest.mark.alone
def test_requests_that_are_half_there(narrow, senders, stated, sent, longest):
    """Slow senders take all memory of their size class. Smaller requests are not delayed; for one
    of the same size, slow senders are disconnected."""
    halves = [connect(narrow) for _ in range(senders)]
    for connection in halves:
        connection.sendall(struct.pack(">i", stated) + b"\0" * sent)
    time.sleep(0.5)
    stop = threading.Event()

    def drip():
        while not stop.wait(0.5):
            for connection in halves:
                try:
                    connection.sendall(b"\0")
                except OSError:
                    pass

    thread = threading.Thread(target=drip, daemon=True)
    thread.start()
    try:
        assert slowest(narrow) < limit(longest)
        assert slowest(narrow) < limit(1)
        assert "the client sent its request, or read the response, too slowly" in narrow.log_text()
    finally:
        stop.set()
        thread.join()


@pytest.mark.alone
def test_a_fetch_that_waits_holds_what_it_asks_for_only(narrow):
    waits = [connect(narrow) for _ in range(3)]
    for connection in waits:
        connection.sendall(frame(waiting_fetch()[4:] + b"\0" * LARGE))
    time.sleep(0.5)
    assert slowest(narrow) < limit(1)
    for connection in waits:
        connection.close()


@pytest.mark.alone
def test_a_join_that_waits_holds_what_it_asks_for_only(narrow):
    def join(metadata, member=""):
        protocols = struct.pack(">i", 1) + text("range") + struct.pack(">i", len(metadata)) + metadata
        head = text("g") + struct.pack(">ii", 60_000, 0x7FFFFFFF) + text(member) + text("consumer")
        return request(11, 3, head + protocols)

    with connect(narrow) as first, connect(narrow) as second:
        first.sendall(join(b"x"))
        code, generation, member, _ = joined(first)
        assert code == 0
        second.sendall(frame(join(b"x")[4:] + b"\0" * LARGE))
        time.sleep(0.5)
        # The group waits for the first member.
        assert heartbeat(first, generation, member) == 27
        assert slowest(narrow) < limit(1)
