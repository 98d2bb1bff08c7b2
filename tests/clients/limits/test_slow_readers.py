"""Responses refer to the batches in the broker's cache. Clients that do not read them must not keep that memory."""

import socket
import struct
import time

from frames import answer, connect
from raw_requests import create, fetch, produce
from record_batches import batch, record

MEMORY_MIB = 96
BATCHES = 60


def batch_of(length):
    now = int(time.time() * 1000)
    return batch([record(0, value=bytes(i % 251 for i in range(length)))], times=(now, now))


def test_unread_responses_keep_no_chunk_of_the_cache_and_arrive_whole(make_broker):
    broker = make_broker(settings={"memory": f"{MEMORY_MIB}MiB", "cores": 1})
    wanted, other = batch_of(12_000), batch_of(16_000)
    readers, sizes = [], []
    with connect(broker) as writer:
        writer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        writer.sendall(create(["wanted", "other"]))
        answer(writer)
        for turn in range(10):
            # Each wanted batch lies in another chunk of 256 KiB, so a response refers to 15 MiB.
            for _ in range(BATCHES):
                for _ in range(15):
                    produce(writer, b"other", (0, other), acks=0)
                assert produce(writer, b"wanted", (0, wanted)) == [0]
            reader = socket.socket()
            reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
            reader.settimeout(10)
            reader.connect(("127.0.0.1", broker.port))
            reader.sendall(fetch(b"wanted", turn * BATCHES))
            assert reader.recv(1, socket.MSG_PEEK)
            readers.append(reader)
            sizes.append(broker.rss_mib())
    # The cache is full after the fourth turn. Without copies, the others would add 60 MiB.
    assert sizes[-1] - sizes[3] < 24, sizes
    for turn, reader in enumerate(readers):
        with reader:
            records = answer(reader)[-BATCHES * len(wanted):]
        epoch = records[12:16]
        assert epoch != wanted[12:16]
        served = [struct.pack(">q", turn * BATCHES + n) + wanted[8:12] + epoch + wanted[16:] for n in range(BATCHES)]
        assert records == b"".join(served)
