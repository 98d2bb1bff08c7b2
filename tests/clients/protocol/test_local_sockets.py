"""Local sockets and rings, with a client of its own that can break the rules."""

import functools
import io
import json
import mmap
import os
import pathlib
import random
import select
import socket
import ssl
import stat
import struct
import tempfile
import time
import uuid

import pytest
from clients import assert_serving
from commands import run
from conftest import Broker, clean_environment, free_port
from frames import answer, is_closed, request, text
from logins import ADMIN, AUTHORIZER, client, command_config
from monitoring import samples
from pki import Pki, refusal
from record_batches import batch, record
from timing import wait

BOOT_ID = uuid.UUID(pathlib.Path("/proc/sys/kernel/random/boot_id").read_text().strip())
SOCKETS, TICKET, PROOF = 10100, 10101, 10102
RING_BYTES = 256 << 10
MEMORY_BYTES = 4096 + 2 * RING_BYTES
# Positions in the shared memory: of each direction's indexes and bytes, and within the indexes.
TO_BROKER, TO_CLIENT = 0, 512
DATA = {TO_BROKER: 4096, TO_CLIENT: 4096 + RING_BYTES}
WRITTEN, READ = 0, 128
TOPIC_AUTHORIZATION_FAILED = 29


@pytest.fixture
def folder():
    """Short enough for a socket's path."""
    with tempfile.TemporaryDirectory(dir="/tmp", prefix="millrace-test-") as name:
        yield pathlib.Path(name)


def varint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte - 128 + (varint(stream) << 7)


def offer_over(connection, boot_id=BOOT_ID):
    """The sockets, the ticket and the proof in ApiVersions 3; None if there are none."""
    connection.sendall(request(18, 3, b"\0\2t\x021" + b"\1\xf4\x4e\x10" + boot_id.bytes))
    body = io.BytesIO(answer(connection))
    assert body.read(6)[4:] == b"\0\0"
    body.read((varint(body) - 1) * 7 + 4)
    tags = {varint(body): io.BytesIO(body.read(varint(body))) for _ in range(varint(body))}
    if not tags.keys() & {SOCKETS, TICKET, PROOF}:
        return None

    def compact(stream):
        return stream.read(varint(stream) - 1)

    paths = [compact(tags[SOCKETS]).decode() for _ in range(varint(tags[SOCKETS]) - 1)]
    return paths, compact(tags[TICKET]), compact(tags[PROOF])


def tcp(port, source="127.0.0.1"):
    return socket.create_connection(("127.0.0.1", port), 30, (source, 0))


def unix(path):
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(30)
    connection.connect(str(path))
    return connection


def greet(offer, ring=False, core=0):
    """A socket or a ring; None if the broker refuses."""
    paths, ticket, proof = offer
    connection = unix(paths[core])
    connection.sendall(b"millrace\1" + bytes([ring]) + ticket)
    welcome, files, _, _ = socket.recv_fds(connection, 17, 1)
    if not welcome:
        return None
    assert welcome == proof + bytes([len(files)])
    return Ring(connection, *files) if files else connection


def go_local(port, source="127.0.0.1", **options):
    with tcp(port, source) as first:
        return greet(offer_over(first), **options)


class Ring:
    """The client's end. It wakes the broker after every change, and polls instead of being woken."""

    def __init__(self, connection, file):
        self.socket, self.file = connection, os.fdopen(file, "r+b")
        self.memory = mmap.mmap(file, MEMORY_BYTES)
        # Unlike `struct`, a view moves an index in one piece.
        self.words = memoryview(self.memory).cast("Q")

    def __getitem__(self, position):
        return self.words[position // 8]

    def __setitem__(self, position, value):
        self.words[position // 8] = value
        self.socket.send(b"\1")

    def wait_for(self, count):
        until = time.monotonic() + 30
        while not (found := count()):
            assert time.monotonic() < until
            time.sleep(0.001)
        return found

    def sendall(self, data):
        while data:
            written = self[TO_BROKER + WRITTEN]
            room = self.wait_for(lambda: RING_BYTES - self[TO_BROKER + WRITTEN] + self[TO_BROKER + READ])
            count = min(len(data), room, RING_BYTES - written % RING_BYTES)
            at = DATA[TO_BROKER] + written % RING_BYTES
            self.memory[at:at + count], data = data[:count], data[count:]
            self[TO_BROKER + WRITTEN] = written + count

    def recv(self, most):
        read = self[TO_CLIENT + READ]
        count = min(most, self.wait_for(lambda: self[TO_CLIENT + WRITTEN] - read), RING_BYTES - read % RING_BYTES)
        at = DATA[TO_CLIENT] + read % RING_BYTES
        data = self.memory[at:at + count]
        self.words[(TO_CLIENT + READ) // 8] = read + count
        try:
            self.socket.send(b"\1")
        except BrokenPipeError:
            pass  # The last response can be read after the broker has closed.
        return data


def has_ended(connection):
    poll = select.poll()
    poll.register(getattr(connection, "socket", connection), select.POLLRDHUP)
    return bool(poll.poll(30_000))


@functools.cache
def produce_request(value):
    records = batch([record(0, value=value)])
    return request(0, 3, struct.pack(">hhii", -1, -1, 30_000, 1) + text("t") + struct.pack(">iii", 1, 0, len(records)) + records)


def produce(connection, value=b"x"):
    """The error code of a record for partition 0 of the topic `t`."""
    connection.sendall(produce_request(value))
    return struct.unpack_from(">h", answer(connection), 19)[0]


def fetch_request(offset=0, wait_ms=0):
    partition = struct.pack(">iiqi", 1, 0, offset, 1 << 20)
    return request(1, 4, struct.pack(">iiiibi", -1, wait_ms, 1, 1 << 20, 0, 1) + text("t") + partition)


def log_in(connection, user, password):
    """The error code of a login by PLAIN."""
    connection.sendall(request(17, 1, text("PLAIN")))
    assert answer(connection)[4:6] == b"\0\0"
    token = f"\0{user}\0{password}".encode()
    connection.sendall(request(36, 0, struct.pack(">i", len(token)) + token))
    return struct.unpack_from(">h", answer(connection), 4)[0]


def test_nothing_is_offered_by_default(make_broker):
    with tcp(make_broker().port) as connection:
        assert offer_over(connection) is None


def test_a_socket_takes_only_the_tickets_of_its_own_process(make_broker, folder):
    one, other = (make_broker(settings={"local.socket.dir": folder, "node.id": node}) for node in (1, 2))
    assert offer_over(tcp(one.port), uuid.uuid4()) is None, "the client is on another host"
    paths, ticket, proof = offer_over(tcp(one.port))
    assert paths == [str(folder / f"millrace-1-{core}.sock") for core in (0, 1)]
    assert greet((paths, *offer_over(tcp(other.port))[1:])) is None
    assert greet((paths, bytes(48), proof)) is None
    for sent in [b"", request(18, 0, b""), request(3, 1, struct.pack(">i", -1) + bytes(100))]:
        with unix(paths[1]) as connection:
            connection.sendall(sent)
            assert is_closed(connection)
    assert offer_over(greet((paths, ticket, proof), core=1)) is None, "new tickets come only over TCP"
    assert "not issued by this process" in one.log_text() + other.log_text()


@pytest.fixture
def guarded(folder):
    """A broker with SASL and ACLs, and a second listener with TLS at `tls_port`."""
    broker = Broker(settings={
        "local.rings": "true",
        "local.socket.dir": folder, "sasl.plain.without.tls": "true", "ssl.keystore.location": Pki(folder).self_signed("broker"),
        "authorizer.class.name": AUTHORIZER, "super.users": "User:admin", "audit.log.path": folder / "audit.jsonl",
        "max.connections.per.ip.overrides": "127.0.0.4:1",
    }, env={**clean_environment(), "MILLRACE_BOOTSTRAP_USER": "admin:admin:secret"})
    broker.tls_port = free_port()
    broker.settings["listeners"] = f"SASL_PLAINTEXT://127.0.0.1:{broker.port},SSL://127.0.0.1:{broker.tls_port}"
    yield broker.start()
    broker.cleanup()


def test_a_local_connection_has_the_listener_and_the_address_of_its_ticket(guarded, folder):
    broker, audit = guarded, folder / "audit.jsonl"
    admin = command_config(folder, client(broker, **ADMIN))
    run(broker, "topic", "create", "t", *admin)
    run(broker, "user", "add", "alice", *admin, input="secret")
    run(broker, "acl", "add", "--user", "alice", "--topic", "t", "--operation", "write", "--host", "127.0.0.2", *admin)

    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    assert offer_over(context.wrap_socket(tcp(broker.tls_port))) is None
    assert go_local(broker.port, "127.0.0.4") is None, "its one connection is the one over TCP"
    for ring in (False, True):
        stranger = go_local(broker.port, ring=ring)
        stranger.sendall(produce_request(b"x"))
        assert has_ended(stranger)
        guesser = go_local(broker.port, ring=ring)
        assert log_in(guesser, "alice", "wrong") != 0 and has_ended(guesser)
        for source, error in [("127.0.0.2", 0), ("127.0.0.3", TOPIC_AUTHORIZATION_FAILED)]:
            connection = go_local(broker.port, source, ring=ring)
            assert isinstance(connection, Ring) == ring
            assert (log_in(connection, "alice", "secret"), produce(connection)) == (0, error)

    def denied():
        lines = map(json.loads, audit.read_text().splitlines())
        return [(line["principal"], line["host"]) for line in lines if line["operation"] == "WRITE"]

    wait("both denials are in the audit log", lambda: denied() == [("User:alice", "127.0.0.3")] * 2)


def test_socket_files_are_replaced_only_when_stale_and_removed_at_a_stop(make_broker, folder):
    sockets = folder / "made"
    settings = {"local.socket.dir": sockets, "cores": 1}
    broker = make_broker(settings=settings)
    path = sockets / "millrace-0-0.sock"
    assert path.stat().st_mode == stat.S_IFSOCK | 0o600
    assert "another process listens there" in refusal(folder, settings)
    old = offer_over(tcp(broker.port))
    assert greet(old)
    broker.kill()
    assert path.exists()
    broker.settings["local.socket.users"] = "group"
    broker.start()
    assert path.stat().st_mode == stat.S_IFSOCK | 0o660
    assert greet(old) is None and go_local(broker.port)
    assert broker.stop() == 0 and not list(sockets.iterdir())

    path.write_text("of somebody")
    assert "not a socket" in refusal(folder, settings) and path.read_text() == "of somebody"
    assert "may have 107" in refusal(folder, {"local.socket.dir": folder / ("long" * 25)})
    sockets.chmod(0o777)
    for below in (sockets, sockets / "below"):
        assert "any user could replace" in refusal(folder, {"local.socket.dir": below})


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder away")
def test_the_folder_may_have_a_group_for_clients_but_no_other_owner(make_broker, folder):
    os.chown(folder, 0, 4711)
    folder.chmod(0o2750)
    make_broker(settings={"local.socket.dir": folder, "local.socket.users": "group", "cores": 1})
    assert (folder / "millrace-0-0.sock").stat().st_gid == 4711
    theirs = folder / "theirs"
    theirs.mkdir()
    os.chown(theirs, 4711, 4711)
    theirs.chmod(0o3777)
    for below in (theirs, theirs / "below"):
        assert "another user, who owns the folder" in refusal(folder, {"local.socket.dir": below})


def test_the_clients_of_one_shard_can_have_all_rings_of_the_node(make_broker, folder):
    broker = make_broker(settings={"local.socket.dir": folder, "local.rings": "true", "cores": 8, "memory": "64MiB"})
    clients = [go_local(broker.port, ring=True, core=core) for core in (0, 0, 0, 1)]
    assert [isinstance(client, Ring) for client in clients] == [True, True, True, False], "2 MiB hold three rings"


@pytest.mark.parametrize("more", [{}, {"spin.us": 200}, {"runtime": "glommio", "spin.us": 200}], ids=str)
def test_a_client_that_breaks_its_ring_or_dies_loses_only_its_own_connection(make_broker, folder, more):
    admin = free_port()
    settings = {"local.socket.dir": folder, "local.rings": "true", "cores": 1, "memory": "64MiB", "admin.listen": f"127.0.0.1:{admin}"}
    broker = make_broker(settings={**settings, **more})
    run(broker, "topic", "create", "t", "--partitions", 1)

    def wait_for_rings(count):
        def used():
            found = samples(admin)
            rings = found["millrace_memory_used_bytes", ("of", "rings"), ("shard", "0")]
            return rings, found["millrace_shard_local_connections", ("shard", "0")]

        wait(f"{count} rings are left", lambda: used() == (count * MEMORY_BYTES, count))

    good, *others = [go_local(broker.port, ring=True) for _ in range(4)]
    assert [isinstance(other, Ring) for other in others] == [True, True, False], "2 MiB hold three rings"
    large = random.Random(1).randbytes(3 * RING_BYTES)
    for connection in (good, others[2]):
        assert produce(connection, large) == 0
        connection.sendall(fetch_request())
        assert large in answer(connection)
    # They die: one while the broker waits for room in its ring, and one while its fetch waits.
    others[0].sendall(fetch_request())
    others[0].wait_for(lambda: others[0][TO_CLIENT + WRITTEN] == RING_BYTES)
    others[1].sendall(fetch_request(offset=2, wait_ms=600_000))
    for other in others:
        getattr(other, "socket", other).close()
    wait_for_rings(1)
    assert os.fstat(others[0].file.fileno()).st_blocks * 512 < MEMORY_BYTES / 4, "its pages are not kept"

    def fill_with_noise(ring):
        ring.memory[4096:] = random.Random(2).randbytes(2 * RING_BYTES)
        ring[TO_BROKER + WRITTEN] = RING_BYTES

    def claim_to_have_read_too_much(ring):
        ring[TO_CLIENT + READ] = 1 << 40
        ring.sendall(fetch_request())

    for abuse in [
        fill_with_noise,
        claim_to_have_read_too_much,
        lambda ring: ring.__setitem__(TO_BROKER + WRITTEN, RING_BYTES + 1),
        lambda ring: ring.__setitem__(TO_BROKER + WRITTEN, 2**64 - 1),
    ]:
        ring = go_local(broker.port, ring=True)
        with pytest.raises(PermissionError):
            ring.file.truncate(0)
        abuse(ring)
        assert has_ended(ring)
        wait_for_rings(1)
        assert produce(good) == 0
    assert_serving(broker)
