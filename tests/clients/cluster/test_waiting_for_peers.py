"""A node that waits for the others in `--peers`."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import waiting_node
from monitoring import get
from timing import limit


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
