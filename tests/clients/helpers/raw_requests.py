"""Requests in old versions, built byte by byte."""

import struct

from frames import answer, request, string, text

FOR_EVER = 0x7FFFFFFF


def produce(connection, topic, *partitions, acks=1):
    body = struct.pack(">hhii", -1, acks, 5000, 1) + string(topic) + struct.pack(">i", len(partitions))
    for index, records in partitions:
        body += struct.pack(">ii", index, len(records)) + records
    connection.sendall(request(0, 7, body))
    if acks == 0:
        return None
    reply = answer(connection)
    at = 4 + 4 + 2 + len(topic) + 4
    errors = []
    for _ in partitions:
        errors.append(struct.unpack(">ih", reply[at:at + 6])[1])
        at += 4 + 2 + 8 + 8 + 8
    return errors


def fetch(topic, offset=0, max_wait_ms=100, max_bytes=1 << 20):
    partition = struct.pack(">iqi", 0, offset, max_bytes)
    return request(1, 4, struct.pack(">iiiibi", -1, max_wait_ms, 1, max_bytes, 0, 1) + string(topic) + struct.pack(">i", 1) + partition)


def fetch_partitions(connection, topic, offsets, wait_ms=500, min_bytes=1, partition_bytes=1 << 20):
    """Sends a Fetch 4 without a session; returns bytes of records by partition."""
    name = topic.encode()
    body = struct.pack(">iiiibi", -1, wait_ms, min_bytes, 8 << 20, 0, 1) + struct.pack(">h", len(name)) + name
    body += struct.pack(">i", len(offsets))
    for partition, offset in offsets.items():
        body += struct.pack(">iqi", partition, offset, partition_bytes)
    connection.sendall(request(1, 4, body))
    got = answer(connection)
    # Correlation id, throttle time, one topic with its name.
    at = 4 + 4 + 4 + 2 + len(name)
    count, = struct.unpack_from(">i", got, at)
    at += 4
    sizes = {}
    for _ in range(count):
        partition, error, _hw, _lso, aborted, size = struct.unpack_from(">ihqqii", got, at)
        assert error == 0 and aborted <= 0
        at += 30
        sizes[partition] = size
        at += size
    assert at == len(got)
    return sizes


def waiting_fetch(wait_ms=FOR_EVER):
    """A Fetch that waits for one byte from an empty partition."""
    head = struct.pack(">iiiibi", -1, wait_ms, 1, 1 << 20, 0, 1)
    return request(1, 4, head + text("quiet") + struct.pack(">iiqi", 1, 0, 0, 1 << 20))


def joined(connection):
    """Error code, generation and member id of a JoinGroup response."""
    got = answer(connection)
    code, generation = struct.unpack(">hi", got[8:14])
    at, names = 14, []
    for _ in range(3):
        length = struct.unpack(">h", got[at : at + 2])[0]
        names.append(got[at + 2 : at + 2 + length].decode())
        at += 2 + length
    return code, generation, names[2], struct.unpack(">i", got[at : at + 4])[0]


def heartbeat(connection, generation, member):
    connection.sendall(request(12, 1, text("g") + struct.pack(">i", generation) + text(member)))
    return struct.unpack(">h", answer(connection)[8:10])[0]


def create(names):
    topics = b"".join(text(name) + struct.pack(">ihii", 1, 1, 0, 0) for name in names)
    return request(19, 2, struct.pack(">i", len(names)) + topics + struct.pack(">i?", 60_000, False))


def delete(names):
    return request(20, 1, struct.pack(">i", len(names)) + b"".join(map(text, names)) + struct.pack(">i", 60_000))


def metadata(names):
    return request(3, 1, struct.pack(">i", len(names)) + b"".join(map(text, names)))
