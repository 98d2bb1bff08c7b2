"""Random well-formed requests of every API and version, with lengths and numbers at their limits,
never end the broker."""

import os
import random
import socket
import struct

import pytest
from clients import assert_serving
from conftest import SOAK
from frames import answer, connect, receive, request
from kafka_messages import random_request, served_apis

# Requests for each version of each API.
ROUNDS = 20 * SOAK or 4


def served(broker):
    """Served versions of each API, from ApiVersions 0."""
    with connect(broker) as connection:
        connection.sendall(request(18, 0, b""))
        told = answer(connection)
    count = struct.unpack(">i", told[6:10])[0]
    return [struct.unpack(">hhh", told[10 + 6 * n : 16 + 6 * n]) for n in range(count)]


@pytest.mark.soak
def test_the_broker_answers_or_closes_and_lives(make_broker):
    seed = int(os.environ.get("MILLRACE_TEST_SEED", random.randrange(1 << 32)))
    print(f"MILLRACE_SEED={seed}")
    broker = make_broker(settings={"group.initial.rebalance.delay.ms": 0})
    known, offered = served_apis(), served(broker)
    assert {key for key, _, _ in offered} == set(known)
    answered = closed = silent = 0
    for key, first, last in offered:
        for version in range(max(first, known[key].served[0]), last + 1):
            for n in range(ROUNDS):
                frame = random_request(random.Random(f"{seed} {key} {version} {n}"), known[key], version)
                with connect(broker) as connection:
                    connection.sendall(frame)
                    connection.settimeout(0.3)
                    try:
                        length, correlation = struct.unpack(">ii", receive(connection, 8))
                        assert correlation == 7
                        connection.settimeout(20)
                        receive(connection, length - 4)
                        answered += 1
                    except socket.timeout:
                        # The request waits for records, members or replicas.
                        silent += 1
                    except ConnectionError:
                        closed += 1
                assert broker.process.poll() is None, f"API {key} version {version} round {n}: {broker.log_text()[-2000:]}"
    assert_serving(broker)
    assert "cannot be encoded" not in broker.log_text()
    print(answered, "answered", closed, "closed", silent, "wait")
    assert answered > closed, "most of them are well-formed"
