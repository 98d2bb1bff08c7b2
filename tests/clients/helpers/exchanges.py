"""Single requests to one chosen node, which no client library redirects or repeats."""

import struct

from frames import answer, connect, request, text


def partition_0(topic, fields=b""):
    return struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, 0) + fields


def fields(response, topic, layout):
    """What follows the index of the only partition of a response."""
    return struct.unpack_from(layout, response, response.index(text(topic)) + len(text(topic)) + 8)


# Each of these is a request and a function from its response to (error code, value).


def latest_offset(topic):
    asked = request(2, 1, struct.pack(">i", -1) + partition_0(topic, struct.pack(">q", -1)))
    return asked, lambda response: fields(response, topic, ">h8xq")


def fetch(topic, offset):
    body = struct.pack(">iiiib", -1, 0, 1, 1 << 20, 0) + partition_0(topic, struct.pack(">qi", offset, 1 << 20))
    return request(1, 4, body), lambda response: fields(response, topic, ">hq")


def end_of_epoch(topic):
    asked = request(23, 2, partition_0(topic, struct.pack(">ii", -1, 0)))
    return asked, lambda response: (struct.unpack(">h", response[-18:-16])[0], None)


def delete_records(topic, offset):
    asked = request(21, 0, partition_0(topic, struct.pack(">q", offset)) + struct.pack(">i", 1000))
    return asked, lambda response: fields(response, topic, ">qh")[::-1]


def producers(topic):
    name = bytes([len(topic) + 1]) + topic.encode()
    asked = request(61, 0, b"\0\2" + name + b"\2" + struct.pack(">i", 0) + b"\0\0")
    return asked, lambda response: (struct.unpack_from(">h", response, response.index(name) + len(name) + 5)[0], None)


def committed(group, topic):
    asked = request(9, 1, text(group) + partition_0(topic))
    return asked, lambda response: fields(response, topic, ">q2xh")[::-1]


def commit(group, topic, offset):
    body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
    asked = request(8, 2, body + partition_0(topic, struct.pack(">q", offset) + text("")))
    return asked, lambda response: (fields(response, topic, ">h")[0], None)


def heartbeat(group):
    asked = request(12, 0, text(group) + struct.pack(">i", 1) + text("nobody"))
    return asked, lambda response: (struct.unpack_from(">h", response, 4)[0], None)


def find_coordinator(group):
    return request(10, 0, text(group)), lambda response: struct.unpack_from(">hi", response, 4)


def ask(node, exchange):
    asked, parse = exchange
    with connect(node) as connection:
        connection.sendall(asked)
        return parse(answer(connection))
