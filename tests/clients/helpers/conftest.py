"""Fixtures: brokers of this checkout, each with a data folder and a free port of its own."""

import ctypes
import itertools
import os
import pathlib
import random
import re
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time

import pytest
from needs import has, need, need_runtime_of

# A failed assertion in a helper module shows its values, as one in a test does.
pytest.register_assert_rewrite(
    *(path.stem for path in pathlib.Path(__file__).parent.glob("*.py") if not path.stem.startswith(("test_", "conftest")))
)
# Helper modules that have fixtures or hooks.
pytest_plugins = ["console_cluster", "containers", "costs", "disks", "logins", "needs", "realm"]

ROOT = pathlib.Path(__file__).resolve().parents[3]
BINARY = pathlib.Path(os.environ.get("MILLRACE_TEST_BINARY", ROOT / "target" / "debug" / "millrace"))
VERSION = re.search(r'(?m)^version = "(.*)"', (ROOT / "Cargo.toml").read_text())[1]

# What test suites of clients expect, and two shards on any machine, so that requests cross between
# them.
SUITE_SETTINGS = {
    "cores": "2",
    "num.partitions": "3",
    "group.min.session.timeout.ms": "1000",
    "group.initial.rebalance.delay.ms": "0",
}

# A broker fills new journals with zeros, which at the default size is most of a short test's work.
# Tests that choose the memory or the data folder get the size that follows from those.
SMALL_JOURNAL_BYTES = 16 << 20

# Where a disk is, if other temporary files are in memory (scripts/test.sh).
DISK = os.environ.get("MILLRACE_TEST_DISK", tempfile.gettempdir())
# Tests that are about the disk, or measure it.
NEED_DISK = {"test_bench", "test_cluster_surroundings", "test_containers", "test_full_disk", "test_main_job", "test_surroundings"}

# scripts/soak.sh sets this to its number of rounds. Tests with the marker `soak` then have larger
# inputs, and run on both sizes of cluster.
SOAK = int(os.environ.get("MILLRACE_TEST_SOAK", "0"))

# A broker that inherits MILLRACE_SEED refuses it as an unknown setting, but ignores MILLRACE_TEST_*.
if "MILLRACE_SEED" in os.environ:
    os.environ["MILLRACE_TEST_SEED"] = os.environ.pop("MILLRACE_SEED")

# What the marker `runs` can name: two programs of the workspace, those of examples/, and the last release.
PROGRAMS = {"millrace-bench", "millrace-compat", "examples", "release"}

CLONE_NEWNET = 0x40000000
PORTS_OF_NODE = 4


def pytest_addoption(parser):
    parser.addoption("--part", choices=["release", "alone", "together"], help="only tests with the last release, with the marker `alone`, or the others")
    parser.addoption("--apache-kafka", action="store_true", help="test Apache Kafka instead, where a file says so")
    parser.addoption("--selection-to", type=pathlib.Path, help="lists the files of the selected tests, and the programs that they run")


def pytest_collection_modifyitems(config, items):
    if not SOAK:
        items[:] = [item for item in items if not any(mark.kwargs.get("only") for mark in item.iter_markers("soak"))]
    if part := config.getoption("part"):
        items[:] = [item for item in items if part_of(item) == part]


def part_of(item):
    if "release" in programs_of(item):
        return "release"
    return "alone" if item.get_closest_marker("alone") else "together"


def programs_of(item):
    programs = {program for mark in item.iter_markers("runs") for program in mark.args}
    assert programs <= PROGRAMS, f"{item.nodeid} runs unknown programs: {programs - PROGRAMS}"
    return programs


def pytest_collection_finish(session):
    if path := session.config.getoption("selection_to"):
        lines = {f"file {item.path}\n" for item in session.items}
        lines |= {f"program {program}\n" for item in session.items for program in programs_of(item)}
        path.write_text("".join(sorted(lines)))


def pytest_configure(config):
    config.addinivalue_line("markers", "alone: its subject is a time limit, so no other test may run beside it")
    config.addinivalue_line("markers", "soak(only=False): scripts/soak.sh runs a longer form of it, or the only one")
    config.addinivalue_line("markers", "runs(*programs): what scripts/test.sh must build for it besides the broker")
    enter_own_network()


def enter_own_network():
    """Gives each process that runs tests a network of its own, if it may have one: a client that
    outlives its brokers goes on connecting to their addresses."""
    if has("ip") and ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        # Without an address beside 127.0.0.1 clients may take it for a network that has IPv6 only
        # (AI_ADDRCONFIG).
        subprocess.run(["ip", "address", "add", "192.0.2.1/32", "dev", "lo"], check=True)


def own_ports():
    """This process's share of the ports, for ever. They lie below the range of ephemeral ports:
    otherwise a client that reconnects could take one while its broker is down."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    ports = list(range(10_000, 30_000, PORTS_OF_NODE)[worker % workers :: workers])
    # Two runs in one network would otherwise try the same ports at the same time.
    random.shuffle(ports)
    return itertools.cycle(ports)


OWN_PORTS = own_ports()


def free_port():
    """A free port, followed by free ones for a node's other shards. It is given again only after all
    others: it looks free while its broker is down, and clients go on connecting to it afterwards."""
    return next(port for port in OWN_PORTS if all(map(is_free, range(port, port + PORTS_OF_NODE))))


def is_free(port):
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as tcp, socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def pytest_runtest_setup(item):
    tempfile.tempdir = DISK if item.module.__name__ in NEED_DISK else None
    programs = programs_of(item)
    if "release" in programs:
        if "MILLRACE_TEST_PREVIOUS" not in os.environ:
            pytest.skip("needs the build of tests/upgrades/upgrade-from, and so the git history")
        # That release has no other driver.
        need("io_uring")
    if programs & {"millrace-bench", "millrace-compat"}:
        # These build their librdkafka.
        need("make", "c++")


@pytest.fixture
def disk_path():
    """A test names it before the fixtures of brokers that write there, so that those stop first."""
    with tempfile.TemporaryDirectory(dir=DISK, prefix="millrace-test-") as folder:
        yield pathlib.Path(folder)


class Broker:
    def __init__(self, settings=None, args=(), data_dir=None, **process):
        self.settings = {**SUITE_SETTINGS, **(settings or {})}
        if data_dir is None and "memory" not in self.settings:
            self.settings.setdefault("journal.bytes", SMALL_JOURNAL_BYTES)
        self.args = list(args)
        self.data_dir = data_dir or tempfile.mkdtemp(prefix="millrace-test-")
        self.port = free_port()
        self.process = None
        # Other arguments for `subprocess.Popen`.
        self.process_options = process
        self.log = tempfile.NamedTemporaryFile("w+", prefix="millrace-log-", suffix=".txt", delete=False)

    def start(self, timeout=30):
        need_runtime_of(self.settings)
        command = [str(BINARY), "serve", "--data-dir", self.data_dir, "--kafka-listen", f"127.0.0.1:{self.port}"]
        for name, value in self.settings.items():
            command += ["--set", f"{name}={value}"]
        began = time.monotonic()
        options = {"stderr": self.log, "env": clean_environment(), "restore_signals": False, **self.process_options}
        self.process = subprocess.Popen(command + self.args, stdout=subprocess.PIPE, text=True, **options)
        line = self.process.stdout.readline()
        self.start_seconds = time.monotonic() - began
        match = re.search(r"ready, Kafka clients connect to 127\.0\.0\.1:(\d+)", line)
        if not match:
            self.process.wait(timeout)
            raise RuntimeError(f"the broker did not start: {line!r}\n{self.log_text()}")
        self.port = int(match.group(1))
        return self

    @property
    def bootstrap(self):
        return f"127.0.0.1:{self.port}"

    @property
    def pid(self):
        return self.process.pid

    def kill(self):
        self.process.kill()
        self.process.wait(30)

    def stop(self, timeout=30):
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(timeout)

    def rss_mib(self):
        return self.memory_mib("VmRSS:")

    def peak_mib(self):
        return self.memory_mib("VmHWM:")

    def memory_mib(self, field):
        with open(f"/proc/{self.pid}/status") as status:
            return next(int(line.split()[1]) / 1024 for line in status if line.startswith(field))

    def log_text(self):
        self.log.flush()
        return pathlib.Path(self.log.name).read_text()

    def cleanup(self):
        if self.process and self.process.poll() is None:
            self.kill()
        text = self.log_text()
        show_warnings(text)
        self.log.close()
        os.unlink(self.log.name)
        shutil.rmtree(self.data_dir, ignore_errors=True)
        assert "panicked" not in text, text


def show_warnings(log):
    """Prints a broker's last warnings, which pytest shows if the test has failed."""
    warnings = [line[:300] for line in log.splitlines() if " WARN " in line or " ERROR " in line]
    print(*warnings[-8:], "", sep="\n")


def fail_writes_beyond(process, position):
    """Until the next start, writes at and beyond this position of any file fail, standard error's
    too."""
    # SIGXFSZ is ignored here and inherited by `restore_signals=False`, so that the write fails with
    # EFBIG.
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (position, resource.RLIM_INFINITY))


def suspend(process):
    """Returns once all its threads have stopped. On a busy machine some run on well after SIGSTOP was sent."""
    process.send_signal(signal.SIGSTOP)
    assert os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT).si_code == os.CLD_STOPPED


def clean_environment():
    """Without the developer's settings and profiles."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith("MILLRACE_") or k == "MILLRACE_LOGGING_LEVEL"}
    return kept | {"XDG_CONFIG_HOME": os.devnull}


@pytest.fixture
def make_broker():
    made = []

    def make(**kwargs):
        broker = Broker(**kwargs)
        made.append(broker)
        return broker.start()

    yield make
    for broker in made:
        broker.cleanup()


@pytest.fixture(scope="module")
def broker():
    broker = Broker().start()
    yield broker
    assert broker.process.poll() is None, "the broker is gone: " + broker.log_text()
    assert broker.stop() == 0, broker.log_text()
    broker.cleanup()


@pytest.fixture
def make_cluster():
    # It imports this module.
    from cluster import Cluster

    made = []

    def make(**kwargs):
        made.append(Cluster(**kwargs))
        return made[-1]

    yield make
    for cluster in made:
        cluster.cleanup()
