"""One tenant's tiny segments and producer ids cost the others a bounded amount."""

import pathlib
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

from clients import create_topics
from commands import run
from frames import answer, connect, request, text
from logins import ADMIN, client, command_config, start
from record_batches import batch, plain_batch, record


def produce_request(topic, batches):
    """Produce 7 with acks=1 and one batch for each partition from 0 on."""
    body = struct.pack(">hhii", -1, 1, 30_000, 1) + text(topic) + struct.pack(">i", len(batches))
    return request(0, 7, body + b"".join(struct.pack(">ii", n, len(b)) + b for n, b in enumerate(batches)))

NOT_ENOUGH_REPLICAS = 19


def first_result(connection, topic):
    """The error and the offset of the first partition in the next Produce response."""
    return struct.unpack_from(">hq", answer(connection), 4 + 4 + len(text(topic)) + 4 + 4)


def first_offset(connection, topic):
    error, offset = first_result(connection, topic)
    assert error == 0
    return offset


def test_few_tiny_segments_wait_in_the_journal(make_broker):
    broker = make_broker()
    create_topics(broker, "tiny", **{"segment.bytes": 16 << 10})
    count = 600
    # Each fills a segment.
    sent = produce_request("tiny", [batch([record(0, value=bytes(10_000))])])
    with connect(broker) as connection, ThreadPoolExecutor() as pool:
        connection.settimeout(60)
        pool.submit(connection.sendall, sent * count)
        try:
            for offset in range(count):
                assert first_offset(connection, "tiny") == offset
                if offset % 50 == 0:
                    files = len(list(pathlib.Path(broker.data_dir).glob("logs/*/*/*.segment")))
                    assert offset - files <= 70, "segments are acknowledged faster than they are written"
        finally:
            connection.shutdown(socket.SHUT_RDWR)


def log_in(broker, user, password):
    connection = connect(broker)
    token = f"\0{user}\0{password}".encode()
    for sent in (request(17, 1, text("PLAIN")), request(36, 0, struct.pack(">i", len(token)) + token)):
        connection.sendall(sent)
        assert answer(connection)[4:6] == b"\0\0"
    return connection


def test_a_retry_is_recognised_after_another_user_has_made_many_producers(make_broker, tmp_path):
    # The shard remembers 16,384 producers, and twice as many that have just written.
    partitions, producers = 50, 700
    broker = start(make_broker, "SASL_PLAINTEXT", memory="128MiB", cores=1, sasl_plain_without_tls="true")
    admin = command_config(tmp_path, client(broker, **ADMIN))
    run(broker, "user", "add", "few", *admin, input="few:secret\n")
    run(broker, "topic", "create", "t", "--partitions", str(partitions), *admin)
    with log_in(broker, "few", "few:secret") as few, log_in(broker, "admin", ADMIN["sasl.password"]) as many:
        retried = produce_request("t", [plain_batch(producer=(0, 0, 0))])
        few.sendall(retried)
        assert first_offset(few, "t") == 0
        results = []
        for producer in range(1, producers):
            many.sendall(produce_request("t", [plain_batch(producer=(producer, 0, 0))] * partitions))
            results.append(first_result(many, "t"))
        admitted = results.index((NOT_ENOUGH_REPLICAS, -1))
        assert admitted > 600 and results[:admitted] == [(0, producer) for producer in range(1, admitted + 1)]
        few.sendall(retried)
        assert first_offset(few, "t") == 0, "the batch is written twice"
        many.sendall(produce_request("t", [plain_batch(producer=(1, 0, 0))]))
        assert first_offset(many, "t") == 1, "the batch is written twice"
        few.sendall(produce_request("t", [plain_batch(producer=(producers, 0, 0))]))
        assert first_offset(few, "t") == admitted + 1, "another user's new producer is admitted"
