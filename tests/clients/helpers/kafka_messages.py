"""Reads the table of Kafka's messages (`net/wire/generator/messages.txt`, its notation is described there), writes random
requests and decodes responses."""

import dataclasses
import pathlib
import re
import struct
import types

TABLE = pathlib.Path(__file__).resolve().parents[3] / "net/wire/generator/messages.txt"
WIDTHS = {"bool": 1, "int8": 1, "int16": 2, "uint16": 2, "int32": 4, "int64": 8, "float64": 8}


def versions(text):
    """`A-B`, `A+` or `A` as a range; None for anything else."""
    found = re.fullmatch(r"(\d+)(\+|-(\d+))?", text)
    if not found:
        return None
    last = found[3] or (32767 if found[2] else found[1])
    return range(int(found[1]), int(last) + 1)


ALL = versions("0+")


@dataclasses.dataclass
class Field:
    name: str
    type: str
    versions: range = ALL
    nullable: range = range(0)
    tag: int | None = None
    fields: list = dataclasses.field(default_factory=list)


@dataclasses.dataclass
class Api:
    name: str
    key: int
    served: range
    flexible: range
    request: list
    response: list


def parse_field(line):
    name, kind, *words = line.split()
    field = Field(name, kind)
    while words:
        word = words.pop(0)
        if word == "nullable":
            field.nullable = versions(words.pop(0)) if words and versions(words[0]) else ALL
        elif word == "tag":
            field.tag = int(words.pop(0))
        elif word == "default":
            words.pop(0)
        elif word != "ignorable":
            field.versions = versions(word)
    return field


def served_apis():
    """Every API that is served, by its key."""
    apis, structures, parents = {}, {}, []
    for line in TABLE.read_text().splitlines():
        text = line.strip()
        depth = (len(line) - len(line.lstrip())) // 2
        if not text or text.startswith(("#", "note")):
            continue
        if depth == 0:
            name, *words = text.split()
            known = {word: versions(value) for word, value in zip(words[::2], words[1::2])}
            api = Api(name, known["key"][0], known.get("served", range(0)), known.get("flexible", range(0)), [], [])
            structures = {}
            if api.served:
                apis[api.key] = api
        elif depth == 1:
            parents = [getattr(api, text)]
        else:
            field = parse_field(text)
            del parents[depth - 1 :]
            parents[-1].append(field)
            # The fields of a structure stand below the first field of that type.
            field.fields = structures.setdefault(field.type.removeprefix("[]"), field.fields)
            parents.append(field.fields)
    return apis


class RandomMessage:
    """Well-formed bytes of a message, with lengths and numbers at their limits."""

    def __init__(self, rng, version, flexible):
        self.rng, self.version, self.flexible = rng, version, flexible

    def varint(self, number):
        out = b""
        while number > 0x7F:
            out += bytes([number & 0x7F | 0x80])
            number >>= 7
        return out + bytes([number])

    def count(self, number, form):
        return self.varint(number + 1) if self.flexible else struct.pack(form, number)

    def number(self, width):
        limit = 1 << 8 * width - 1
        value = self.rng.choice([-1, 0, 0, 1, 1, 2, 3, 1000, limit - 1, -limit])
        return (max(-limit, min(limit - 1, value)) & (1 << 8 * width) - 1).to_bytes(width)

    def string(self):
        length = self.rng.choice([0, 1, 1, 2, 8, 249, 32767])
        text = self.rng.choice([b"t", b"g", b"\x01", b"0", "ä".encode()]) * length
        return self.count(length, ">h") + text[:length].decode(errors="ignore").encode().ljust(length, b"t")

    def bytes(self):
        blob = self.rng.randbytes(self.rng.choice([0, 1, 61, 200]))
        return self.count(len(blob), ">i") + blob

    def structure(self, fields):
        """All fields of a message or structure that are in the version."""
        out, tagged = b"", []
        for field in fields:
            if self.version in field.versions:
                if field.tag is None:
                    out += self.field(field)
                elif self.rng.random() < 0.5:
                    tagged.append((field.tag, self.field(field)))
        if self.flexible:
            out += self.varint(len(tagged))
            for tag, value in sorted(tagged):
                out += self.varint(tag) + self.varint(len(value)) + value
        return out

    def field(self, field):
        element = field.type.removeprefix("[]")
        is_null = self.version in field.nullable and self.rng.random() < 0.2
        if field.type.startswith("[]"):
            length = -1 if is_null else self.rng.choice([0, 1, 1, 2, 5])
            return self.count(length, ">i") + b"".join(self.value(element, field) for _ in range(length))
        if is_null:
            return b"\xff" if element not in ("string", "bytes", "records") else self.count(-1, ">h" if element == "string" else ">i")
        if field.nullable and element[0].isupper():
            return b"\1" + self.value(element, field)
        return self.value(element, field)

    def value(self, kind, field):
        if kind in WIDTHS:
            return self.rng.choice([b"\0", b"\1"]) if kind == "bool" else self.number(WIDTHS[kind])
        if kind == "uuid":
            return self.rng.choice([bytes(16), self.rng.randbytes(16)])
        if kind == "string":
            return self.string()
        if kind in ("bytes", "records"):
            return self.bytes()
        return self.structure(field.fields)


class LongMessage(RandomMessage):
    """Well-formed bytes of a message whose arrays have `lengths` elements, the outer ones first, each with another name and number."""

    def __init__(self, lengths, version, flexible):
        super().__init__(None, version, flexible)
        self.lengths = lengths

    def structure(self, fields):
        return self.parts(fields, 0)(1)

    def parts(self, fields, depth):
        """A function from the number of an element to its bytes."""
        parts = [self.part(f, depth) for f in fields if self.version in f.versions and f.tag is None]
        end = b"\0" if self.flexible else b""
        return lambda element: b"".join([part(element) for part in parts]) + end

    def part(self, field, depth):
        kind = field.type.removeprefix("[]")
        if not field.type.startswith("[]"):
            value = self.one(kind, field, depth)
            return (lambda element: b"\1" + value(element)) if field.nullable and kind[0].isupper() else value
        length = self.lengths[depth] if depth < len(self.lengths) else 0
        value, count = self.one(kind, field, depth + 1), self.count(length, ">i")
        return lambda _: count + b"".join([value(element) for element in range(length)])

    def one(self, kind, field, depth):
        if kind == "bool":
            return lambda _: b"\1"
        if kind in WIDTHS:
            width, mask = WIDTHS[kind], (1 << 8 * WIDTHS[kind] - 1) - 1
            return lambda element: (element & mask).to_bytes(width)
        if kind == "uuid":
            return lambda element: element.to_bytes(16)
        if kind == "string":
            return lambda element: self.count(len(text := b"t%d" % element), ">h") + text
        if kind in ("bytes", "records"):
            empty = self.count(0, ">i")
            return lambda _: empty
        return self.parts(field.fields, depth)


def framed(api, version, body):
    """A request with its length; the correlation id is 7."""
    head = struct.pack(">hhih", api.key, version, 7, 1) + b"c" + (b"\0" if version in api.flexible else b"")
    return struct.pack(">i", len(head + body)) + head + body


def random_request(rng, api, version):
    """A frame; the correlation id is 7."""
    return framed(api, version, RandomMessage(rng, version, version in api.flexible).structure(api.request))


def long_request(api, version, lengths):
    """A frame whose arrays have `lengths` elements, the outer ones first; the correlation id is 7."""
    return framed(api, version, LongMessage(lengths, version, version in api.flexible).structure(api.request))


class Decoder:
    """Tagged fields are skipped."""

    def __init__(self, version, flexible, received):
        self.version, self.flexible, self.received, self.at = version, flexible, received, 0

    def take(self, count):
        self.at += count
        assert self.at <= len(self.received)
        return self.received[self.at - count : self.at]

    def varint(self):
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.varint() << 7

    def length(self, kind):
        if self.flexible:
            return self.varint() - 1
        return int.from_bytes(self.take(2 if kind == "string" else 4), signed=True)

    def skip_tags(self):
        for _ in range(self.varint() if self.flexible else 0):
            self.varint()
            self.take(self.varint())

    def decode(self, fields):
        present = [field for field in fields if self.version in field.versions and field.tag is None]
        found = types.SimpleNamespace(**{field.name: self.one(field, field.type) for field in present})
        self.skip_tags()
        return found

    def one(self, field, kind):
        if kind in WIDTHS:
            return int.from_bytes(self.take(WIDTHS[kind]), signed=True)
        if kind == "uuid":
            return self.take(16)
        if kind[0].isupper():
            is_null = kind == field.type and self.version in field.nullable and self.take(1) == b"\xff"
            return None if is_null else self.decode(field.fields)
        if (length := self.length(kind)) < 0:
            return None
        if kind.startswith("[]"):
            return [self.one(field, kind[2:]) for _ in range(length)]
        return self.take(length).decode() if kind == "string" else self.take(length)


def decode_response(api, version, received):
    """The fields of a response, which begins with its correlation id, by Kafka's names."""
    decoder = Decoder(version, version in api.flexible, received)
    decoder.take(4)
    if api.name != "ApiVersions":
        decoder.skip_tags()
    return decoder.decode(api.response)


def error_codes(decoded):
    """The error codes of a decoded response, at any depth."""
    if isinstance(decoded, list):
        return set().union(*map(error_codes, decoded))
    if not isinstance(decoded, types.SimpleNamespace):
        return set()
    fields = vars(decoded)
    own = {value for name, value in fields.items() if name.endswith("ErrorCode")}
    return own | error_codes(list(fields.values()))
