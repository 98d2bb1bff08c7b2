"""`millrace-bench latency` with a broker of this checkout: every record is timed on the
path that its case names."""

import json
import os
import subprocess

import pytest
from conftest import BINARY
from programs import BENCH, BENCH_MARKS

pytestmark = BENCH_MARKS


def bench(*args):
    return subprocess.run([BENCH, *args, "--millrace", BINARY], check=False, capture_output=True, text=True, timeout=300)


@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="spinning cases need two cores")
def test_latency_times_every_record_of_the_chosen_cases(disk_path):
    cases = [
        "flushed/tcp/sleeping/fetched", "written/unix/sleeping/pushed", "relay/tcp/sleeping",
        "memory/ring/spinning/pushed", "relay/unix/spinning",
    ]
    only = [f"--only={case}" for case in cases]
    done = bench("latency", *only, "--rounds=1", "--warm-up=0", "--rate=200", "--millis=200", "--dir", disk_path)
    assert done.returncode == 0, done.stdout + done.stderr
    lines = [line for line in done.stdout.splitlines() if " | round 1:" in line]
    assert [line.split(" | ")[0] for line in lines] == cases
    # A busy machine may hold up the generator, which the case's line then says.
    valid = {line.split(" | ")[0] for line in lines if "INVALID" not in line}
    results = json.loads((disk_path / "latency.json").read_text())
    assert {case: rounds["1"]["count"] for case, rounds in results.items()} == dict.fromkeys(valid, 40)
    chart = (disk_path / "latency.svg").read_text()
    assert all(case in chart for case in valid)
    assert ("| memory/ring/spinning/pushed : relay/unix/spinning |" in done.stdout) == (set(cases[3:]) <= valid)
    assert not (disk_path / "broker").exists()


def test_latency_does_not_measure_tcp_under_the_name_of_a_socket(disk_path):
    done = bench("latency", "--only=flushed/unix/sleeping/fetched", "--set=local.socket.dir=", "--rounds=1",
                 "--warm-up=0", "--rate=100", "--millis=100", "--dir", disk_path)
    assert done.returncode == 1 and "FAILED: the client did not get UnixSocket" in done.stdout, done.stdout + done.stderr
    assert json.loads((disk_path / "latency.json").read_text()) == {}
