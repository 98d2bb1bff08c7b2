"""Brokers that hang delay a command by a bounded time."""

import contextlib
import json
import select
import signal
import socket
import socketserver
import threading
import types

import pytest
from commands import run, start
from conftest import Broker
from timing import wait

DESCRIBE_GROUPS = 15
LIST_GROUPS = 16


class Relay(socketserver.BaseRequestHandler):
    """Passes bytes on, but no ListGroups request while the server `drops` them."""

    def handle(self):
        client = self.request
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.broker.port)) as broker:
            while True:
                source = select.select([client, broker], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                # A command writes a request at once, and waits for the response.
                if source is client and self.server.drops and int.from_bytes(data[4:6], "big") == LIST_GROUPS:
                    self.server.dropped.append(data)
                else:
                    (broker if source is client else client).sendall(self.server.rewrite(data))


@pytest.fixture
def relay():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server:
        server.daemon_threads, server.drops, server.dropped = True, True, []
        server.rewrite = lambda data: data
        server.bootstrap = f"127.0.0.1:{server.server_address[1]}"
        server.broker = Broker({"cores": 1, "advertised.listeners": f"PLAINTEXT://{server.bootstrap}"})
        port = server.broker.port
        server.broker.start().port = port
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()
        server.broker.cleanup()


def printed(process):
    """What a command prints within the limit of its wait."""
    try:
        out, error = process.communicate(timeout=30)
    finally:
        process.kill()
    assert process.returncode == 0, error
    return out


def test_seek_and_list_do_not_wait_long_for_a_broker_that_hangs_in_list_groups(relay):
    run(relay, "topic", "create", "t")
    listing = start(relay, "group", "list")
    wait("the list is asked for", lambda: relay.dropped)
    printed(start(relay, "group", "seek", "new", "--topic", "t", "--to", "end"))
    assert listing.poll() is None, "seek gives up its search for similar names before a request times out"
    relay.drops = False
    assert "new" in printed(listing)


def test_the_waits_for_leaders_that_hang_do_not_add_up(make_cluster):
    cluster = make_cluster()
    run(cluster, "topic", "create", "t", "--partitions", 3)
    up = types.SimpleNamespace(bootstrap=f"127.0.0.1:{cluster.node(3).port}")

    def partitions():
        return json.loads(printed(start(up, "topic", "describe", "t", "--output", "json")))["partitions"]

    wait("each node leads a partition", lambda: {p["leader"] for p in partitions()} == {1, 2, 3})
    # Without a quorum, nobody replaces them.
    for number in (1, 2):
        cluster.node(number).signal(signal.SIGSTOP)
    assert [p["end_offset"] for p in partitions() if p["leader"] != 3] == [None, None]


def test_describe_shows_the_offsets_of_a_streams_group(relay):
    def as_streams_group(data):
        """Kafka lists such a group, but DescribeGroups does not find it."""
        if int.from_bytes(data[4:6], "big") == DESCRIBE_GROUPS:
            data = data.replace(b"counts", b"absent")
        return data.replace(b"classic", b"streams").replace(b"Classic", b"Streams")

    relay.drops = False
    run(relay, "topic", "create", "t", "--partitions", 1)
    run(relay, "group", "seek", "counts", "--topic", "t", "--to", "end")
    run(relay, "produce", "t", input="a\nb\n")
    relay.rewrite = as_streams_group
    lines = run(relay, "group", "describe", "counts").splitlines()
    assert lines[0] == "group counts: Empty, members: -, type: streams"
    assert lines[-1].split()[:6] == ["t", "0", "0", "2", "2", "-"]
