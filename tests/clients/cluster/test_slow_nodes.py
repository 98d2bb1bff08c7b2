"""Nodes that hang. tests/simulation/scenarios/slow_nodes.rs has the times."""

import contextlib
import ctypes
import json
import errno
import os
import pathlib
import signal
import socket
import stat
import subprocess
import time

import pytest
from cluster import Load, free_ports
from disks import loop_mounts_can_be_made
from monitoring import get, samples

# Not every build of Python has `os.pidfd_open`.
PIDFD_OPEN = 434
PIDFD_GETFD = 438
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
# Makes `waitpid` take a thread that is no child.
WAIT_ALL = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def skip_if_refused(call, result):
    """Containers and Yama may forbid the calls of debuggers."""
    if result < 0 and ctypes.get_errno() in (errno.EPERM, errno.ENOSYS):
        pytest.skip(f"{call} is refused here")
    return result


def end_connections(node, port):
    """Ends a node's TCP connections to a port, as a proxy does with idle ones. Returns their number."""
    pid, ended = node.process.pid, 0
    with contextlib.ExitStack() as stack:
        process = skip_if_refused("pidfd_open", LIBC.syscall(PIDFD_OPEN, pid, 0))
        assert process >= 0
        stack.callback(os.close, process)
        for number in os.listdir(f"/proc/{pid}/fd"):
            copy = skip_if_refused("pidfd_getfd", LIBC.syscall(PIDFD_GETFD, process, int(number), 0))
            if copy < 0:
                continue
            if not stat.S_ISSOCK(os.fstat(copy).st_mode):
                os.close(copy)
                continue
            with contextlib.suppress(OSError), socket.socket(fileno=copy) as found:
                if found.type == socket.SOCK_STREAM and found.getpeername() == ("127.0.0.1", port):
                    found.shutdown(socket.SHUT_RDWR)
                    ended += 1
    return ended


@contextlib.contextmanager
def hanging(node, name):
    """Stops one thread of a node."""
    tasks = pathlib.Path(f"/proc/{node.process.pid}/task")
    thread = min(int(task.name) for task in tasks.iterdir() if (task / "comm").read_text().strip() == name)
    assert skip_if_refused("ptrace", LIBC.ptrace(PTRACE_SEIZE, thread, None, None)) == 0
    assert LIBC.ptrace(PTRACE_INTERRUPT, thread, None, None) == 0
    try:
        os.waitpid(thread, WAIT_ALL)
        yield
    finally:
        LIBC.ptrace(PTRACE_DETACH, thread, None, None)


@pytest.mark.alone
def test_a_busy_broker_with_a_hanging_core_hands_over_until_the_core_goes_on(make_cluster):
    cluster = make_cluster(cores=2)
    cluster.create("t")
    cluster.wait_in_sync("t")
    load, sick = Load(cluster, "t"), cluster.node(3)
    cluster.wait("records are acknowledged", lambda: len(load.acked) > 50)

    def resigns_while_busy():
        with hanging(sick, "shard-0"):
            time.sleep(0.2)
        time.sleep(1)
        return "gets no lease" in sick.log_text()

    with hanging(sick, "shard-1"):
        # Its own metadata is stuck, so nobody may ask it.
        sick.is_paused = True
        cluster.wait("it says why", resigns_while_busy, timeout=40)
        cluster.wait("others lead", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
    sick.is_paused = False
    cluster.wait_in_sync("t")
    assert load.finish() > 50


def test_a_paused_broker_whose_port_still_accepts_is_not_fenced_for_a_closed_connection(make_cluster):
    cluster = make_cluster(settings={"broker.session.timeout.ms": 60_000})
    *others, paused = cluster.nodes
    # A node tries to open its liveness connections twice a second.
    time.sleep(1.5)
    paused.signal(signal.SIGSTOP)
    # A message that is still on its way would show that the broker lives.
    time.sleep(0.5)
    # The first connection is from before the node's registration, and is opened again at once.
    for _ in range(2):
        cluster.wait("a connection is ended", lambda: sum(end_connections(n, paused.cluster_port) for n in others))
        time.sleep(2)
    assert not any("fencing" in node.log_text() for node in others)
    # Only a connection that the broker has answered can prove its death.
    paused.signal(signal.SIGCONT)
    time.sleep(2)
    paused.kill()
    cluster.wait("its death is still noticed", lambda: any("fencing" in node.log_text() for node in others))


@pytest.mark.skipif(not loop_mounts_can_be_made(), reason="needs root and loop devices")
def test_a_node_whose_disk_hangs_hands_over_and_says_why(make_cluster):
    # Only the disk may move anything, however busy this machine is.
    cluster = make_cluster(start=False, settings={"journal.bytes": 33_554_432, "disk.free.bytes.min": 20_000_000})
    sick, image, (port,) = cluster.node(3), cluster.dir / "disk", free_ports(1)
    sick.settings = {**sick.settings, "admin.listen": f"127.0.0.1:{port}", "broker.slow.disk.timeout.ms": 1_000}
    subprocess.run(["truncate", "-s", "300M", image], check=True)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    sick.folder.mkdir()
    subprocess.run(["mount", "-o", "loop", image, sick.folder], check=True)
    try:
        (sick.folder / "lost+found").rmdir()
        cluster.start_all()
        cluster.create("t")
        load = Load(cluster, "t")
        cluster.wait("records are acknowledged", lambda: len(load.acked) > 50)

        subprocess.run(["fsfreeze", "--freeze", sick.folder], check=True)
        cluster.wait("others lead, without it", lambda: all(3 not in p.isrs for p in cluster.partitions("t").values()))
        acked = len(load.acked)
        cluster.wait("the producers go on", lambda: len(load.acked) > acked + 50)
        status, text = get(port, "/readyz")
        assert status == 503 and "the disk hangs or crawls" in text, text
        assert get(port, "/livez")[0] == 200
        assert samples(port)[("millrace_slow_disk",)] == 1
        assert "the disk of node 3 hangs or crawls" in cluster.command("status")
        nodes = json.loads(cluster.command("status", "--output", "json"))["nodes"]
        assert [node["slow_disk"] for node in nodes] == [False, False, True]
        assert "the disk of node 3 hangs or crawls" in get(port, "/console/overview")[1]

        subprocess.run(["fsfreeze", "--unfreeze", sick.folder], check=True)
        cluster.wait("it is ready again", lambda: get(port, "/readyz")[0] == 200, timeout=90)
        cluster.wait_in_sync("t")
        load.finish()
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", sick.folder], check=False, capture_output=True)
        if sick.process:
            sick.signal(signal.SIGKILL)
            sick.process.wait(30)
        subprocess.run(["umount", "--lazy", sick.folder], check=True)


def test_a_majority_commits_without_the_paused_follower_and_an_election_finds_those_records(make_cluster):
    cluster = make_cluster(settings={"commit.quorum": "majority", "broker.session.timeout.ms": 10_000})
    cluster.create("t")
    load = Load(cluster, "t", digits=2_000)
    cluster.wait("records are acknowledged", lambda: len(load.acked) > 300)
    led_by_first = {index for index, partition in cluster.partitions("t").items() if partition.leader == 1}

    def acked_by_first():
        return sum(index in led_by_first for index, _ in list(load.acked))

    cluster.node(2).signal(signal.SIGSTOP)
    acked = acked_by_first()
    cluster.wait("node 1 goes on", lambda: acked_by_first() > acked + 20)
    assert "fencing a broker" not in cluster.node(1).log_text() + cluster.node(3).log_text()
    cluster.node(1).kill()
    cluster.node(2).signal(signal.SIGCONT)
    acked = acked_by_first()
    cluster.wait("the others take over", lambda: acked_by_first() > acked + 20, timeout=60)
    load.finish()
