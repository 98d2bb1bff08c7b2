"""`millrace-bench groups` with brokers of this checkout. The workloads check owners, offsets and
deliveries themselves; no time is asserted."""

import json
import subprocess

from conftest import BINARY
from programs import BENCH, BENCH_MARKS

pytestmark = BENCH_MARKS

SMALL = [
    "--rounds=1", "--seconds=1", "--warm-up=0", "--memory=256m", "--members=3", "--partitions=7", "--quiet=0",
    "--down-ms=50", "--workers=3", "--poll-records=5", "--assignment-members=5", "--groups=6",
]


def bench(folder, *args):
    command = [BENCH, "groups", "--no-kafka", "--millrace", BINARY, "--dir", folder, *SMALL, *args]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=300)


def figures(folder, *args):
    done = bench(folder, *args)
    assert done.returncode == 0, done.stdout + done.stderr
    [(name, rows)] = json.loads((folder / "groups.json").read_text())
    assert name == "Millrace" and all(f"| {figure} |" in done.stdout for figure, _ in rows)
    return {figure: value for figure, [value] in rows}


def test_every_workload_of_groups_gives_its_figures(tmp_path):
    found = figures(tmp_path, "--client=millrace", "--client=librdkafka") | figures(tmp_path, "--nodes=3")
    for client in ["millrace-client", "librdkafka"]:
        assert found[f"restart of a quiet group, {client}: without an owner, mean per partition, ms"] > 0
        assert found[f"workers, {client}: thousand records/s"] > 0
        assert 1 <= found[f"workers, {client}: workers that got records"] <= 3
    assert found["assignment: one more member, ms"] > 0 and found["assignment: change to range, ms"] > 0
    # At least 40 records, less the first of each of four workers.
    assert found["acknowledgement, millrace-client: records timed"] >= 36
    assert 2 <= found["failover: groups of the killed node"] <= 6
    behind = figures(tmp_path, "--only=backoff", "--waiting=3000")
    assert behind["backoff, millrace-client: rate behind waiting jobs, as a ratio"] > 0
    refused = bench(tmp_path, "--only=failover")
    assert refused.returncode == 1 and "failover cannot run with --nodes 1" in refused.stderr
