"""Kafka's frames and strings as bytes, on plain sockets."""

import socket
import struct


def connect(broker):
    connection = socket.create_connection(("127.0.0.1", broker.port), 10)
    connection.settimeout(10)
    return connection


def frame(payload):
    return struct.pack(">i", len(payload)) + payload


def request(key, version, body, correlation=7):
    return frame(struct.pack(">hhih", key, version, correlation, -1) + body)


def answer(connection):
    head = receive(connection, 4)
    return receive(connection, struct.unpack(">i", head)[0])


def receive(connection, count):
    got = b""
    while len(got) < count:
        piece = connection.recv(count - len(got))
        if not piece:
            raise ConnectionError("closed")
        got += piece
    return got


def is_closed(connection):
    try:
        return connection.recv(1) == b""
    except ConnectionResetError:
        return True


def string(s):
    return struct.pack(">h", len(s)) + s


def text(s):
    return struct.pack(">h", len(s)) + s.encode()


def uvarint(n):
    out = bytearray()
    while n >= 0x80:
        out.append(n & 0x7F | 0x80)
        n >>= 7
    return bytes(out) + bytes([n])


def compact(text):
    return b"\0" if text is None else uvarint(len(text) + 1) + text.encode()


def flexible(key, version, body):
    return request(key, version, b"\0" + body + b"\0")


def asked(broker, message):
    with connect(broker) as connection:
        connection.settimeout(60)
        connection.sendall(message)
        return answer(connection)
