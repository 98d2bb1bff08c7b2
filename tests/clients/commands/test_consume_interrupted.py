"""`millrace consume` while its topic, its broker or the reader of its output changes under it."""

import contextlib
import json
import queue
import shutil
import signal
import socket
import struct
import threading
import time

import pytest
from commands import run, shown, start
from conftest import Broker, free_port
from timing import wait

# Lines of this length fill a fetch, and the pipe behind `consume`, with a few thousand records.
WIDTH = 1000
JOIN_GROUP, SYNC_GROUP = 11, 14


def lines(first, last):
    return "".join(f"{n:0{WIDTH}}\n" for n in range(first, last))


@pytest.fixture
def consume():
    """Starts `consume`, and ends it after the test."""
    started = []

    def begin(broker, *arguments):
        started.append(start(broker, "consume", *arguments))
        return started[-1]

    yield begin
    for process in started:
        process.kill()
        process.wait(30)


def read_on(process):
    """A function that returns the next line of the output, or "" at its end."""
    printed = queue.Queue()

    def read():
        for line in process.stdout:
            printed.put(line)
        printed.put("")

    threading.Thread(target=read, daemon=True).start()
    return lambda: printed.get(timeout=25)


def test_time_that_the_output_takes_is_no_failure_of_the_brokers(broker, consume):
    run(broker, "topic", "create", "slow", "--partitions", 2)
    for partition in (0, 1):
        run(broker, "produce", "slow", "--partition", partition, input=lines(0, 12_000))
    process = consume(broker, "slow", "--format", r"%p %v\n")

    def read_until(holds):
        while not holds(line := process.stdout.readline()):
            assert line, process.stderr.read()

    def trim(before):
        run(broker, "topic", "trim", "slow", "--partition", 0, "--before", before)

    assert process.stdout.readline()
    # Two fetches in a row lack records of one partition. Those of the other, between them, are read
    # more slowly than `consume` waits for brokers.
    trim(4000)
    told = []
    telling = threading.Thread(target=lambda: told.append(process.stderr.readline()))
    telling.start()
    read_until(lambda _: told)
    trim(8000)
    time.sleep(31)
    rest = process.stdout.read()
    assert process.wait(30) == 0, process.stderr.read()
    assert f"0 {11_999:0{WIDTH}}\n" in rest and f"1 {11_999:0{WIDTH}}\n" in rest


def test_a_partition_that_was_printed_whole_may_go_offline(make_cluster, consume):
    cluster = make_cluster()
    cluster.create("t", 2, 1)
    for partition in (0, 1):
        run(cluster, "produce", "t", "--partition", partition, input=lines(300 * partition, 300 * (partition + 1)))
    process = consume(cluster, "t")
    printed = [int(process.stdout.readline()) for _ in range(340)]
    [finished] = [partition for partition in (0, 1) if 300 * partition + 299 in printed]
    cluster.node(cluster.partitions("t")[finished].leader).kill()
    # Longer than a consumer waits for a silent partition.
    time.sleep(35)
    printed += map(int, process.stdout)
    assert (process.wait(30), process.stderr.read()) == (0, "")
    assert sorted(printed) == list(range(600))


@pytest.mark.parametrize("kept", [10, 4000])
def test_a_partition_that_has_become_shorter_is_read_to_its_new_end(make_broker, consume, tmp_path, kept):
    broker = make_broker(settings={"journal.bytes": "33554432"})
    run(broker, "topic", "create", "t", "--partitions", 1)
    run(broker, "produce", "t", input=lines(0, kept))
    assert broker.stop() == 0
    shutil.copytree(broker.data_dir, tmp_path / "backup")
    broker.start()
    run(broker, "produce", "t", input=lines(kept, 8000))
    process = consume(broker, "t")
    assert process.stdout.readline() == lines(0, 1)
    assert broker.stop() == 0
    shutil.rmtree(broker.data_dir)
    shutil.move(tmp_path / "backup", broker.data_dir)
    broker.start()
    printed = list(iter(read_on(process), ""))
    assert "".join(printed[: kept - 1]) == lines(1, kept)
    assert process.wait(30) == 0
    assert f"it ends at offset {kept} instead of 8000" in process.stderr.read()


@pytest.mark.parametrize("pause", [0, 4])
@pytest.mark.parametrize("options", [[], ["--group", "g"]], ids=["alone", "group"])
def test_a_topic_that_is_created_again_is_followed_in_all_its_partitions(make_broker, consume, options, pause):
    broker = make_broker()
    run(broker, "topic", "create", "t", "--partitions", 1)
    run(broker, "produce", "t", input="old\n" * 5)
    process = consume(broker, "t", "--follow", *options)
    next_line = read_on(process)
    assert [next_line() for _ in range(5)] == ["old\n"] * 5
    run(broker, "topic", "delete", "t")
    time.sleep(pause)
    run(broker, "topic", "create", "t", "--partitions", 3)
    for partition in range(3):
        run(broker, "produce", "t", "--partition", partition, input=f"new {partition}\n")
    assert sorted(next_line() for _ in range(3)) == [f"new {partition}\n" for partition in range(3)]
    process.send_signal(signal.SIGINT)
    assert (next_line(), process.wait(30)) == ("", 0), process.stderr.read()
    if options:
        assert [p["committed_offset"] for p in shown(broker, "group", "describe", "g")["partitions"]] == [1, 1, 1]


@pytest.mark.parametrize("follows", [False, True])
def test_offsets_of_a_deleted_topic_are_not_committed_for_the_next_one(make_broker, consume, follows):
    broker = make_broker()
    run(broker, "topic", "create", "t", "--partitions", 1)
    # With batches of at most 500 lines, the first fetch has more lines than are read below.
    for first in range(0, 4000, 500):
        run(broker, "produce", "t", input=lines(first, first + 500))
    process = consume(broker, "t", "--group", "g", *["--follow"] * follows)
    assert process.stdout.readline() == lines(0, 1)
    run(broker, "topic", "delete", "t")
    run(broker, "topic", "create", "t", "--partitions", 1)
    run(broker, "produce", "t", input="".join(f"new {n}\n" for n in range(3000)))
    # It prints more of the old topic, and has time to commit that.
    assert process.stdout.read(200 * WIDTH)
    time.sleep(3)
    next_line = read_on(process)
    if follows:
        while not (line := next_line()).startswith("new"):
            assert line, process.stderr.read()
        assert line == "new 0\n"
    else:
        assert not any(line.startswith("new") for line in iter(next_line, ""))
        assert process.wait(30) == 0, process.stderr.read()
        assert json.loads(run(broker, "consume", "t", "--group", "g", "--output", "json", "--max-messages", 1))["offset"] == 0


def test_the_only_partition_that_is_followed_may_be_gone(broker, consume):
    run(broker, "topic", "create", "fewer", "--partitions", 2)
    run(broker, "produce", "fewer", "--partition", 1, input="x\n")
    process = consume(broker, "fewer", "--follow", "--partition", 1)
    assert process.stdout.readline() == "x\n"
    run(broker, "topic", "delete", "fewer")
    run(broker, "topic", "create", "fewer", "--partitions", 1)
    assert process.wait(25) == 1
    assert "has no partition 1" in process.stderr.read()


class Outage:
    """A way to a broker that swallows the first request of one kind and the connection after it."""

    def __init__(self, api):
        self.api, self.port, self.is_down, self.is_over = api, free_port(), False, False
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.sockets = [self.listener]

    def lead_to(self, port):
        def accept():
            while True:
                client, _ = self.listener.accept()
                self.sockets.append(client)
                if self.is_down and not self.is_over:
                    self.is_over = True
                    continue
                broker = socket.create_connection(("127.0.0.1", port))
                self.sockets.append(broker)
                self.spawn(self.requests, client, broker)
                self.spawn(self.responses, broker, client)

        self.spawn(accept)

    @staticmethod
    def spawn(work, *arguments):
        def until_closed():
            with contextlib.suppress(OSError):
                work(*arguments)

        threading.Thread(target=until_closed, daemon=True).start()

    def requests(self, client, broker):
        while length := client.recv(4, socket.MSG_WAITALL):
            request = client.recv(struct.unpack(">i", length)[0], socket.MSG_WAITALL)
            if request[:2] == struct.pack(">h", self.api) and not self.is_down:
                self.is_down = True
                return
            broker.sendall(length + request)

    @staticmethod
    def responses(broker, client):
        while piece := broker.recv(65536):
            client.sendall(piece)

    def close(self):
        for one in self.sockets:
            one.close()


@pytest.mark.parametrize("api", [JOIN_GROUP, SYNC_GROUP], ids=["join", "sync"])
def test_a_coordinator_that_only_this_member_cannot_reach_is_not_waited_for(consume, api):
    with contextlib.closing(Outage(api)) as outage, contextlib.ExitStack() as stack:
        broker = Broker(settings={"advertise": f"127.0.0.1:{outage.port}"})
        stack.callback(broker.cleanup)
        outage.lead_to(broker.port)
        broker.start()
        run(broker, "topic", "create", "t", "--partitions", 1)
        run(broker, "produce", "t", input="x\n")
        process = consume(broker, "t", "--group", "g")
        wait("the request is swallowed", lambda: outage.is_down)
        assert process.communicate(timeout=45) == ("x\n", "")
