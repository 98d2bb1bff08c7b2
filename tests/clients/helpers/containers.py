"""Real containers: a Podman with its own storage, network, mounts and processes, and our image in it.

Only `scripts/soak.sh containers` runs the tests that have the marker `containers`. Nothing here uses a
registry: a system that scripts/test-tools.sh has made with debootstrap stands in for Debian's image."""

import contextlib
import ctypes
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest
from conftest import BINARY, CLONE_NEWNET, DISK, ROOT, clean_environment, enter_own_network
from needs import need

# The folder that `scripts/test-tools.sh FOLDER containers` has filled.
TOOLS = os.environ.get("MILLRACE_TEST_CONTAINERS")
BASE_IMAGE = "docker.io/library/debian:stable-slim"
IMAGE = "localhost/millrace:latest"
# Unlike Podman's default network, this one resolves the names and aliases of its containers.
NETWORK = "millrace"
SUBNET = "10.78.0.0/24"

STORAGE_CONF = """
[storage]
driver = "overlay"
graphroot = "{folder}/storage"
runroot = "/run/containers/storage"
"""
CONTAINERS_CONF = """
[containers]
# Podman's defaults can exceed the hard limits of a test that is itself in a container.
default_ulimits = ["nofile=20000:20000", "nproc=4096:4096"]
log_driver = "k8s-file"
http_proxy = false
[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
[engine]
# crun refuses hosts that have both versions of cgroups.
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
"""
# The first process of the namespaces. All others end with it, and it ends when its input is closed.
HOLDER = """
mount --make-rshared /
mount -t tmpfs tmpfs /run
mkdir -p /var/lib/containers
mount -t tmpfs tmpfs /var/lib/containers
echo ready
exec catatonit -- cat
"""


def pytest_configure(config):
    config.addinivalue_line("markers", "containers: only `scripts/soak.sh containers` runs it")


def pytest_collection_modifyitems(items):
    if not TOOLS:
        items[:] = [item for item in items if not item.get_closest_marker("containers")]


@contextlib.contextmanager
def private_network():
    """Moves this thread, and what it starts, into an empty network."""
    link = "/proc/thread-self/ns/net"
    with open(link) as previous:
        enter_own_network()
        if os.path.samestat(os.stat(link), os.fstat(previous.fileno())):
            pytest.skip("namespaces cannot be made here")
        try:
            yield
        finally:
            assert ctypes.CDLL(None).setns(previous.fileno(), CLONE_NEWNET) == 0


class Podman:
    """The test shares its network, and so reaches published ports and the addresses of containers."""

    def __init__(self, folder, holder_pid):
        self.folder = folder
        self.namespaces = f"/proc/{holder_pid}/ns"
        (folder / "storage.conf").write_text(STORAGE_CONF.format(folder=folder))
        (folder / "containers.conf").write_text(CONTAINERS_CONF.format(folder=folder))

    def command(self, *arguments):
        """For `subprocess`. Paths must be absolute."""
        return [
            "nsenter", f"--mount={self.namespaces}/mnt", f"--pid={self.namespaces}/pid_for_children",
            "env", "-u", "CONTAINER_HOST", "-u", "CONTAINER_CONNECTION",
            f"CONTAINERS_CONF={self.folder}/containers.conf", f"CONTAINERS_STORAGE_CONF={self.folder}/storage.conf",
            "podman", *map(str, arguments),
        ]

    def attempt(self, *arguments, stdin="", timeout=200):
        """Runs a command of Podman that may fail."""
        command = self.command(*arguments)
        return subprocess.run(command, env=clean_environment(), input=stdin, check=False, capture_output=True, text=True, timeout=timeout)

    def __call__(self, *arguments, **options):
        """Runs one that must succeed, and returns its output."""
        done = self.attempt(*arguments, **options)
        assert done.returncode == 0, f"podman {arguments}: {done.stdout[-2000:]}\n{done.stderr[-4000:]}"
        return done.stdout.strip()

    def build_image(self, *options):
        """Builds `IMAGE` with the broker under test."""
        with tempfile.TemporaryDirectory(dir=self.folder) as name:
            context = pathlib.Path(name)
            shutil.copytree(ROOT / "scripts/container", context / "scripts/container")
            shutil.copy(ROOT / ".dockerignore", context)
            (context / "target/release").mkdir(parents=True)
            shutil.copy(BINARY, context / "target/release/millrace")
            self("build", "--pull-never", "--network=none", "--layers=false", "--tag", IMAGE, *options,
                 "--file", context / "scripts/container/Containerfile", context)

    def logs(self, container):
        done = self.attempt("logs", container)
        return done.stdout + done.stderr

    def address(self, container):
        return self("inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", container)

    def clear(self):
        """Removes all containers and volumes. If the test has failed, pytest shows the ends of their logs."""
        for container in self("ps", "--all", "--format", "{{.Names}}").split():
            print(f"--- {container}\n{self.logs(container)[-3000:]}")
        self("rm", "--all", "--force", "--time=0")
        self("volume", "rm", "--all", "--force")


@contextlib.contextmanager
def private_podman():
    """It has `BASE_IMAGE`, `IMAGE` and `NETWORK`."""
    base = f"{TOOLS}/base-image.tar"
    need("podman", "runc", "catatonit", base)
    unshare = ["unshare", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-ec", HOLDER]
    with (
        private_network(),
        tempfile.TemporaryDirectory(dir=DISK, prefix="millrace-test-") as folder,
        # In its own session, so that it outlives Ctrl-C and the containers can be removed.
        subprocess.Popen(unshare, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True) as holder,
    ):
        assert holder.stdout.readline() == "ready\n"
        podman = Podman(pathlib.Path(folder), holder.pid)
        podman("import", "--change", "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", base, BASE_IMAGE)
        podman("network", "create", "--subnet", SUBNET, NETWORK)
        podman.build_image("--target=given")
        yield podman


@pytest.fixture(scope="module")
def podman_of_module():
    with private_podman() as podman:
        yield podman


@pytest.fixture
def podman(podman_of_module):
    """Without containers and volumes. The tests of a file share its images."""
    yield podman_of_module
    podman_of_module.clear()
