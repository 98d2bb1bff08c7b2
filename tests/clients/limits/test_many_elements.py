"""Requests with very many elements, and very many waiting requests, do not delay other clients."""

import struct
import time

import pytest
from frames import answer, connect, request, text
from kafka_messages import long_request, served_apis
from probe import Probe
from raw_requests import create, delete, metadata
from timing import is_within, limit

UNKNOWN_TOPIC_OR_PARTITION = 3


@pytest.mark.soak(only=True)
@pytest.mark.alone
def test_many_topics_are_made_and_deleted_while_others_are_served(make_broker):
    broker = make_broker(settings={"memory": "512MiB"})
    probe = Probe(broker)
    with connect(broker) as connection:
        connection.settimeout(60)
        began = time.monotonic()
        connection.sendall(create([f"t-{n}" for n in range(20_000)]))
        answer(connection)
        connection.sendall(metadata([f"auto-{n}" for n in range(2_000)]))
        answer(connection)
        gone = [f"t-{n}" for n in range(15_000)]
        connection.sendall(delete([*gone[:7_000], "unknown", *gone[7_000:]]))
        # Each topic has its own result. Correlation id and throttle time come first.
        results = [text(name) + struct.pack(">h", 0) for name in gone]
        results.insert(7_000, text("unknown") + struct.pack(">h", UNKNOWN_TOPIC_OR_PARTITION))
        assert answer(connection)[8:] == struct.pack(">i", len(results)) + b"".join(results)
        # Quadratic work, or a change of the metadata for each topic, would take minutes.
        assert time.monotonic() - began < limit(30)
    assert probe.finish() < limit(5)
    assert broker.stop(20) == 0
    broker.start(60)
    with connect(broker) as connection:
        connection.sendall(metadata(["t-19999", "auto-1999"]))
        assert answer(connection).count(b"\0\0") > 2


@pytest.mark.soak(only=True)
@pytest.mark.alone
def test_long_requests_of_every_api(make_broker):
    broker = make_broker(settings={"cores": 1})
    probe, answered = Probe(broker), 0

    def ask(frame):
        """Whether it was answered; how long that took, and how long others waited meanwhile."""
        with connect(broker) as connection:
            connection.settimeout(60)
            connection.sendall(frame)
            began, probe.longest = time.monotonic(), 0.0
            try:
                answer(connection)
                is_answered = True
            except ConnectionError:
                is_answered = False
            return is_answered, time.monotonic() - began, probe.longest

    for api in served_apis().values():
        version = api.served[-1]
        shapes = {long_request(api, version, lengths) for lengths in [(30_000,), (1, 30_000), (15_000, 1)]}
        for frame in shapes:
            # What is slow because of other tests is seldom so three times.
            for _ in range(3):
                is_answered, took, waited = ask(frame)
                # A broker that serves nobody else for half a second is fenced.
                if is_within(waited, 2) and is_within(took, 5):
                    break
            else:
                pytest.fail(f"{api.name} v{version} took {took:.1f} s, and others waited {waited:.1f} s")
            answered += is_answered
    probe.finish()
    assert answered > 60


@pytest.mark.alone
def test_names_that_no_topic_may_have(make_broker):
    broker = make_broker()
    probe = Probe(broker)
    with connect(broker) as connection:
        connection.settimeout(60)
        began = time.monotonic()
        connection.sendall(metadata([f"bad name {n}" for n in range(100_000)]))
        assert answer(connection).count(b"bad name") == 100_000
        assert time.monotonic() - began < limit(20)
    assert probe.finish() < limit(5)


@pytest.mark.alone
def test_many_fetches_wait_at_one_partition(make_broker):
    broker = make_broker(settings={"memory": "512MiB"})
    Probe(broker).finish()
    # Each append wakes all of these fetches, and none has min_bytes yet.
    unreachable, wait_ms = 1 << 30, 60_000
    body = struct.pack(">iiiibi", -1, wait_ms, unreachable, 1 << 20, 0, 1) + text("probe") + struct.pack(">iiqi", 1, 0, 0, 1 << 20)
    waiting = [connect(broker) for _ in range(1_000)]
    for connection in waiting:
        connection.sendall(request(1, 4, body))
    probe = Probe(broker)
    time.sleep(2)
    assert probe.finish() < 2 and probe.count > 10
    for connection in waiting:
        connection.close()
