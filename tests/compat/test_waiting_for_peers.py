"""A node that waits for the others in `--peers`."""

import contextlib
import signal
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import free_ports
from conftest import BINARY, clean_environment, free_port
from test_command_line import wait
from test_monitoring import get
from timing import limit


@contextlib.contextmanager
def waiting_node(folder, *settings):
    """A node whose peers never start, and its port for HTTP."""
    kafka, *peers = free_ports(4)
    admin = free_port()
    nodes = ",".join(f"{n}@127.0.0.1:{port}" for n, port in enumerate(peers, 1))
    process = subprocess.Popen(
        [BINARY, "serve", "--data-dir", folder, "--kafka-listen", f"127.0.0.1:{kafka}", "--node-id", "1",
         "--cluster-listen", f"127.0.0.1:{peers[0]}", "--peers", nodes, "--memory", "256MiB", "--cores", "2",
         "--admin-listen", f"127.0.0.1:{admin}", *(part for setting in settings for part in ("--set", setting))],
        stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, env=clean_environment(),
    )

    def answers():
        assert process.poll() is None, process.stderr.read()
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", admin)):
            return True

    try:
        wait("it answers HTTP", answers)
        yield process, admin
    finally:
        process.kill()
        process.wait()


@pytest.mark.alone
def test_a_node_that_waits_for_its_peers_says_so_and_can_be_stopped(tmp_path):
    with waiting_node(tmp_path / "data") as (process, admin):
        with ThreadPoolExecutor() as pool:
            # Each waits a second for the second core, which does not run yet.
            scrapes = [pool.submit(get, admin, "/metrics") for _ in range(3)]
            time.sleep(0.2)
            began = time.monotonic()
            assert get(admin, "/livez") == (200, "ok\n")
            assert time.monotonic() - began < limit(1), "it waits for no scrape"
        assert [scrape.result()[0] for scrape in scrapes] == [200] * 3
        starting = (503, "the broker is starting\n")
        assert get(admin, "/readyz") == starting
        assert get(admin, "/console/records?topic=t&partition=0&last=1") == starting
        assert process.poll() is None, "it waits"
        process.send_signal(signal.SIGTERM)
        _, log = process.communicate(timeout=15)
    assert "panicked" not in log, log
    assert process.returncode == 0, log
