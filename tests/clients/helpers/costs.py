"""Records each test's CPU time, with that of its brokers and clients. The first test that uses a shared
fixture pays for its start."""

import os
import pathlib
import time

import pytest


def pytest_addoption(parser):
    parser.addoption("--costs-to", type=pathlib.Path, help="appends each test's CPU seconds, seconds and name")


def cpu_seconds(pid):
    """Of a process and its descendants, whether they run or have been waited for."""
    process = pathlib.Path(f"/proc/{pid}")
    # utime, stime, cutime and cstime, in proc_pid_stat(5).
    ticks = read(process / "stat").rpartition(b")")[2].split()[11:15]
    try:
        threads = list((process / "task").iterdir())
    except OSError:
        threads = []
    children = {int(child) for thread in threads for child in read(thread / "children").split()}
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK") + sum(map(cpu_seconds, children))


def read(path):
    try:
        return path.read_bytes()
    except OSError:
        # The thread has ended.
        return b""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    path = item.config.getoption("costs_to")
    if not path:
        return (yield)
    began = time.monotonic()
    cpu_before = cpu_seconds(os.getpid())
    result = yield
    with path.open("a") as costs:
        costs.write(f"{cpu_seconds(os.getpid()) - cpu_before:.2f} {time.monotonic() - began:.2f} {item.nodeid}\n")
    return result
