"""Record batches, built byte by byte so that they can be malformed."""

import functools
import gzip
import struct

import lz4.frame
import snappy
import zstandard

# Java's consumers read no LZ4 frames with linked blocks.
LZ4 = functools.partial(lz4.frame.compress, block_linked=False)
CODECS = {1: gzip.compress, 2: snappy.compress, 3: LZ4, 4: zstandard.ZstdCompressor().compress}


def crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    return crc ^ 0xffffffff


def plain_batch(records=b"\x0e\0\0\0\1\2x\0", count=1, delta=0, magic=2, attributes=0, length=None, crc=None,
          producer=(-1, -1, -1)):
    body = struct.pack(">hiqqqhii", attributes, delta, 0, 0, *producer, count) + records
    crc = crc32c(body) if crc is None else crc
    inner = struct.pack(">ibI", -1, magic, crc) + body
    return struct.pack(">qi", 0, len(inner) if length is None else length) + inner


def zigzag(number):
    number = (number << 1) ^ (number >> 63)
    out = b""
    while number > 0x7F:
        out += bytes([number & 0x7F | 0x80])
        number >>= 7
    return out + bytes([number])


def record(offset, time_delta=0, value=b"x"):
    body = b"\0" + zigzag(time_delta) + zigzag(offset) + zigzag(-1) + zigzag(len(value)) + value + zigzag(0)
    return zigzag(len(body)) + body


def batch(records, codec=0, count=None, base_offset=0, times=(0, 0), pack=None):
    """A record batch; `times` are the base and the maximum timestamp in its header."""
    count = len(records) if count is None else count
    payload = b"".join(records)
    payload = (pack or CODECS.get(codec, bytes))(payload)
    body = struct.pack(">hiqqqhii", codec, count - 1, *times, -1, -1, -1, count) + payload
    inner = struct.pack(">ibI", -1, 2, crc32c(body)) + body
    return struct.pack(">qi", base_offset, len(inner)) + inner
