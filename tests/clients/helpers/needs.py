"""Skips the tests that this machine cannot run, and names them.

A test that starts one of `OPTIONAL` itself needs no mark. One that leaves that to a shell, to another
program or to a thread calls `need` first.

conftest.py imports this before pytest can rewrite it: PYTEST_DONT_REWRITE."""

import ctypes
import functools
import os
import pathlib
import re
import subprocess

import pytest

TOOLS_SCRIPT = pathlib.Path(__file__).resolve().parents[3] / "scripts/test-tools.sh"
OPTIONAL = {"curl", "helm", "ip", "java", "jq", "kcat", "keytool", "node", "openssl", "promtool", "unshare"}
# The same on all architectures.
IO_URING_SETUP = 425
IO_URING_PARAMS_BYTES = 120


@functools.cache
def has(what):
    """Whether there is "io_uring", a file, or a program that is new enough."""
    if what == "io_uring":
        ring = ctypes.CDLL(None).syscall(IO_URING_SETUP, 1, ctypes.create_string_buffer(IO_URING_PARAMS_BYTES))
        if ring >= 0:
            os.close(ring)
        return ring >= 0
    # Every Java program here needs Kafka's jars.
    if what == "java" and "MILLRACE_TEST_JAVA_LIB" not in os.environ:
        return False
    return subprocess.run([TOOLS_SCRIPT, ".", f"has:{what}"], check=False).returncode == 0


def need(*things):
    for what in things:
        if not has(what):
            pytest.skip("needs java and mvn" if what == "java" else f"needs {what}")


def need_programs_in(script):
    need(*sorted(OPTIONAL.intersection(re.findall(r"[\w.-]+", script)) - {"node"}))  # In scripts, that word means a broker.


def need_runtime_of(settings):
    if settings.get("runtime") in ("ring", "glommio"):
        need("io_uring")


class SkippingPopen(subprocess.Popen):
    def __init__(self, args, *more, **options):
        if isinstance(args, list | tuple) and args[0] in OPTIONAL:
            need(args[0])
        super().__init__(args, *more, **options)


@pytest.fixture(scope="session", autouse=True)
def skip_without_optional_programs():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess, "Popen", SkippingPopen)
        yield


def pytest_terminal_summary(terminalreporter):
    # pytest's own list has the lines that skipped, which are mostly in this file.
    for report in sorted(terminalreporter.stats.get("skipped", []), key=lambda report: report.nodeid):
        _, _, reason = report.longrepr
        terminalreporter.write_line(f"SKIPPED {report.nodeid}: {reason.removeprefix('Skipped: ')}")
