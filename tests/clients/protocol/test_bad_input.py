"""Malformed requests: the sender gets Kafka's answer, and other clients notice nothing."""

import random
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import assert_serving
from confluent_kafka import Consumer, Producer
from frames import answer, connect, frame, is_closed, request, string
from raw_requests import fetch, produce
from record_batches import plain_batch


@pytest.mark.parametrize("sent", [
    b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    struct.pack(">i", -1),
    struct.pack(">i", 0x7fffffff),
    frame(b""),
    frame(b"\0\x03"),
    frame(b"\xff" * 100),
    request(999, 0, b""),
    request(3, 99, b""),
    request(0, 2, b"\0" * 20),
    # Metadata 1 with an array of 2,147,483,647 topics.
    request(3, 1, struct.pack(">i", 0x7fffffff) + b"\0\1a"),
    # Truncated Fetch 4.
    request(1, 4, b"\0\0"),
    # Produce 3 with a negative array length.
    request(0, 3, struct.pack(">hhii", -1, 1, 1000, -5)),
], ids=range(12))
def test_garbage_closes_its_own_connection_only(broker, sent):
    with connect(broker) as connection:
        connection.sendall(sent)
        assert is_closed(connection)
    assert_serving(broker)


def test_bytes_behind_a_request_are_left_alone_as_kafka_does(broker):
    with connect(broker) as connection:
        connection.sendall(request(3, 1, struct.pack(">i", 0) + b"more"))
        length, = struct.unpack(">i", connection.recv(4))
        assert length > 0 and connection.recv(length)


def test_api_versions_too_new_is_answered_in_version_0(broker):
    with connect(broker) as connection:
        connection.sendall(request(18, 77, b""))
        reply = answer(connection)
        correlation, error, count = struct.unpack(">ihi", reply[:10])
        assert (correlation, error) == (7, 35) and count > 20


def test_a_frame_that_never_ends_costs_only_what_was_sent(make_broker):
    broker = make_broker()
    before = broker.rss_mib()
    connections = [connect(broker) for _ in range(50)]
    for connection in connections:
        connection.sendall(struct.pack(">i", 100_000_000) + b"\0")
    time.sleep(1)
    assert broker.rss_mib() - before < 30, "stated lengths are not allocated in advance"
    for connection in connections:
        connection.close()
    assert_serving(broker)


def fill(broker, topic, megabytes):
    """Fills the partition that `fetch` reads. The sticky partitioner may give it nothing."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "batch.size": 50_000})
    for _ in range(megabytes * 100):
        producer.produce(topic, random.randbytes(10_000), partition=0)
        producer.poll(0)
    assert producer.flush(30) == 0


def test_answers_that_nobody_reads_cost_no_more_than_a_little(make_broker):
    broker = make_broker(args=["--memory", "256MiB"])
    fill(broker, "big", 30)
    before = broker.rss_mib()
    one = connect(broker)
    one.sendall(fetch(b"big") * 500)
    many = [connect(broker) for _ in range(200)]
    for connection in many:
        connection.sendall(fetch(b"big") * 20)
    time.sleep(3)
    assert broker.rss_mib() - before < 100, "answers wait in the log, not in memory"
    with ThreadPoolExecutor(1) as pool:
        # A slow reader gets every response in the end. It begins now, because it may pause only for 10 s.
        reading = pool.submit(lambda: all(answer(one) for _ in range(500)))
        assert_serving(broker)
        consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
        consumer.subscribe(["big"])
        assert sum(m.error() is None for m in consumer.consume(100, 30)) == 100
        consumer.close()
        assert reading.result()
    for connection in (one, *many):
        connection.close()


def test_connections_that_nothing_moves_over_are_closed(make_broker):
    broker = make_broker(settings={"connections.max.idle.ms": "2000"})
    fill(broker, "big", 20)
    began = time.time()
    says_nothing, stops_midway, reads_nothing, waits_long, lives = (connect(broker) for _ in range(5))
    stops_midway.sendall(fetch(b"big")[:20])
    reads_nothing.sendall(fetch(b"big") * 50)
    waits_long.sendall(fetch(b"big", offset=2000, max_wait_ms=0x7fffffff))
    while time.time() - began < 6:
        lives.sendall(request(18, 0, b""))
        answer(lives)
        time.sleep(0.5)
    assert is_closed(says_nothing) and is_closed(stops_midway)
    with pytest.raises(ConnectionError):
        for _ in range(50):
            answer(reads_nothing)
    # It was answered after its wait, without records.
    answer(waits_long)
    lives.sendall(request(18, 0, b""))
    answer(lives)
    assert "sent its request, or read the response, too slowly" in broker.log_text()


def test_random_bytes_for_every_api(broker):
    seed = random.randrange(1 << 30)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for round in range(600):
        with connect(broker) as connection:
            key = rng.choice([*range(24), 32, 33, 35, 37, 42, 44, 47, 60, 61, 75])
            body = bytes(rng.choice((0, 1, 255, rng.randrange(256))) for _ in range(rng.randrange(60)))
            try:
                connection.sendall(request(key, rng.randrange(14), body))
                connection.shutdown(socket.SHUT_WR)
                while connection.recv(65536):
                    pass
            except ConnectionError:
                pass
    assert_serving(broker)


@pytest.mark.parametrize("bad, error", [
    (plain_batch(crc=1), 2),
    (plain_batch(magic=1), 43),
    (plain_batch(count=2), 87),
    (plain_batch(count=0, delta=-1), 87),
    (plain_batch(count=-1), 87),
    (plain_batch(delta=3), 87),
    (plain_batch(length=5), 87),
    (plain_batch(length=-1), 87),
    (plain_batch(length=10_000), 2),
    (plain_batch(records=b"\xff\xff"), 87),
    (plain_batch(attributes=0x20), 87),
    (plain_batch(attributes=0x10), 53),
    (plain_batch(attributes=0x08), 32),
    (plain_batch(attributes=0x07), 87),
    (plain_batch(producer=(5, -1, 0)), 87),
    (plain_batch() + plain_batch(), 87),
    (b"", 87),
    (b"short", 2),
    (plain_batch(), 0),
], ids=range(19))
def test_bad_batches_get_kafkas_codes(broker, bad, error):
    assert_serving(broker)
    with connect(broker) as connection:
        assert produce(connection, b"others", (0, bad)) == [error]
        assert produce(connection, b"others", (0, plain_batch())) == [0], "the connection goes on"


def test_partition_errors_stay_with_their_partition(broker):
    assert_serving(broker)
    with connect(broker) as connection:
        errors = produce(connection, b"others", (0, plain_batch()), (99, plain_batch()), (-1, plain_batch()), (1, plain_batch(crc=0)))
        assert errors == [0, 3, 3, 2]
        assert produce(connection, b"nowhere", (0, plain_batch())) == [3]
        assert produce(connection, b"others", (0, plain_batch()), acks=9) == [21]


def test_sequences_of_idempotent_producers(broker):
    assert_serving(broker)
    rng = random.Random()
    producer = rng.randrange(1 << 40, 1 << 41)
    with connect(broker) as connection:
        send = lambda epoch, sequence: produce(connection, b"others", (2, plain_batch(producer=(producer, epoch, sequence))))
        assert send(0, 0) == [0]
        assert send(0, 0) == [0], "a retry is answered, not appended"
        # NOT_LEADER_OR_FOLLOWER: for some seconds a new leader expects earlier batches to be
        # retried first.
        until = time.monotonic() + 15
        while (got := send(0, 2)) == [6] and time.monotonic() < until:
            time.sleep(0.2)
        assert got == [45], "a gap is refused"
        assert send(0, 1) == [0]
        assert send(1, 5) == [45], "a new epoch begins at 0"
        assert send(1, 0) == [0]
        assert send(0, 2) == [47], "the old epoch is fenced"


def test_acks_0_with_an_error_closes_the_connection(broker):
    # This creates the topic.
    assert_serving(broker)
    with connect(broker) as connection:
        produce(connection, b"others", (0, plain_batch(crc=0)), acks=0)
        assert is_closed(connection)


def test_pipelined_requests_are_answered_in_order(broker):
    assert_serving(broker)
    with connect(broker) as connection:
        sent = b""
        for n in range(200):
            if n % 3:
                body = struct.pack(">hhii", -1, -1, 5000, 1) + string(b"others") + struct.pack(">iii", 1, n % 3, len(plain_batch()))
                sent += request(0, 7, body + plain_batch(), correlation=n)
            else:
                sent += request(18, 0, b"", correlation=n)
        connection.sendall(sent)
        assert [struct.unpack(">i", answer(connection)[:4])[0] for _ in range(200)] == list(range(200))


def test_a_second_broker_on_the_same_folder_is_refused(make_broker):
    broker = make_broker()
    with pytest.raises(RuntimeError, match="in use by a broker"):
        make_broker(data_dir=broker.data_dir)
    assert_serving(broker)


def test_a_port_in_use_is_refused_and_says_what_to_do(make_broker):
    broker = make_broker()
    import conftest
    second = conftest.Broker()
    second.port = broker.port
    with pytest.raises(RuntimeError, match="--kafka-listen"):
        second.start()
    second.process.wait(10)
    second.cleanup()


def test_misspelt_settings_are_refused_with_a_hint():
    import conftest
    broker = conftest.Broker(settings={"num.partitons": "3"})
    with pytest.raises(RuntimeError, match="unknown setting"):
        broker.start()
    broker.cleanup()
