"""Raw `read_committed` fetches: sessions, waits and followers, which client libraries do not show."""

import socket
import struct
import time
import uuid
from collections import namedtuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from frames import answer, connect, request

Told = namedtuple("Told", "high_watermark last_stable aborted records")


def fetch(connection, topic, session=(0, -1), wait_ms=0, max_bytes=1 << 20, offset=0):
    """Sends a Fetch 11 for partition 0, which an incremental one does not name. Returns the session's
    id, and what the partition is told, if anything."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    partition = struct.pack(">iiiqqi", 1, 0, -1, offset, -1, max_bytes)
    topics = struct.pack(">i", 0) if session[1] > 0 else struct.pack(">i", 1) + name + partition
    head = struct.pack(">iiiibii", -1, wait_ms, 1, 1 << 20, 1, *session)
    connection.sendall(request(1, 11, head + topics + struct.pack(">ih", 0, 0)))
    got = answer(connection)
    error, session_id, count = struct.unpack_from(">hii", got, 8)
    assert error == 0
    if count == 0:
        return session_id, None
    at = 18 + len(name) + 8
    error, high_watermark, last_stable, _start, count = struct.unpack_from(">hqqqi", got, at)
    assert error == 0
    at += 30
    aborted = [first for _producer, first in struct.iter_unpack(">qq", got[at:at + 16 * count])]
    return session_id, Told(high_watermark, last_stable, aborted, got[at + 16 * count + 8:])


def opened(bootstrap, topic):
    """A producer whose open transaction has one record."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": uuid.uuid4().hex})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, b"undecided", partition=0)
    assert producer.flush(30) == 0
    return producer


def test_a_session_waits_behind_an_open_transaction_and_is_told_when_it_ends(broker):
    topic = "stable-" + uuid.uuid4().hex[:8]
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    admin.create_topics([NewTopic(topic, 1)])[topic].result(10)
    producer = opened(broker.bootstrap, topic)
    with connect(broker) as behind, connect(broker) as ahead:
        session, told = fetch(behind, topic, (0, 0))
        assert told == Told(1, 0, [], b"")
        # This one is beyond the open transaction, and gets offsets only.
        other, told = fetch(ahead, topic, (0, 0), offset=1)
        assert told == Told(1, 0, [], b"")
        began = time.monotonic()
        assert fetch(behind, topic, (session, 1), wait_ms=300) == (session, None)
        assert time.monotonic() - began > 0.25, "records that it may not read ended the wait"
        producer.abort_transaction(30)
        _, told = fetch(behind, topic, (session, 2), wait_ms=9_000)
        assert told[:3] == (2, 2, [0]) and b"undecided" in told.records
        _, told = fetch(ahead, topic, (other, 1))
        assert told[:2] == (2, 2) and b"undecided" not in told.records


def test_a_follower_hides_open_transactions_and_lists_aborted_ones(make_cluster):
    cluster, topic = make_cluster(), "stable"
    cluster.create(topic, partitions=1)
    cluster.wait_in_sync(topic)
    follower = next(n for n in cluster.nodes if n.number != cluster.partitions(topic)[0].leader)
    producer = opened(cluster.bootstrap, topic)
    with socket.create_connection(("127.0.0.1", follower.port), 10) as connection:
        cluster.wait("the record", lambda: fetch(connection, topic)[1].high_watermark == 1)
        assert fetch(connection, topic)[1] == Told(1, 0, [], b"")
        producer.abort_transaction(30)
        # One batch fits, so the marker is beyond the response.
        _, told = fetch(connection, topic, wait_ms=9_000, max_bytes=1)
        assert told[:3] == (2, 2, [0]) and told.records.count(b"undecided") == 1
