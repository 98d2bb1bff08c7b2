"""`millrace-bench compare` with brokers of this checkout: its results and reports must be
consistent."""

import json
import os
import subprocess

from conftest import BINARY, ROOT
from programs import BENCH, BENCH_MARKS

pytestmark = BENCH_MARKS


def short_workloads(folder, warm_up):
    """The standard workloads with another warm-up."""
    text = (ROOT / "bench/workloads/standard.toml").read_text()
    path = folder / "workloads.toml"
    path.write_text(text.replace("[[workload]]\n", f"[[workload]]\nwarm_up = {warm_up}\n"))
    return path


def runs_and_cold_variants(folder):
    """Each broker's first second is a run of its own."""
    runs = [json.loads(path.read_text()) for path in (folder / "runs").glob("*.json")]
    cold = [run for run in runs if run["workload"]["name"] == "cold"]
    return [run for run in runs if run not in cold], sorted(run["variant"] for run in cold)


def test_compare_writes_results_and_a_report(disk_path):
    done = subprocess.run(
        [BENCH, "compare", "--no-kafka", "--millrace", BINARY, "--dir", disk_path, "--rounds", "1", "--seconds", "1",
         "--warm-up", "0", "--memory", "256MiB", "--only", "end-to-end", "--only", "full-1k-16k", "--brief-floor",
         "--file", short_workloads(disk_path, warm_up=0)],
        capture_output=True, text=True, timeout=300, env={**os.environ, "NO_COLOR": "1"},
    )
    assert done.returncode == 0, done.stdout + done.stderr
    runs, cold = runs_and_cold_variants(disk_path)
    assert cold == ["Millrace", "Millrace, core endpoints"]
    # Two workloads, each durable, relaxed, in memory and with core endpoints; one also on the
    # floor, with and without flushes.
    assert len(runs) == 10, done.stdout + done.stderr
    for run in runs:
        workload = run["workload"]
        if workload["rate"]:
            # A slow machine may make a run invalid, which the result then says.
            assert run["produce"]["count"] == workload["rate"] or run["invalid"], run
            assert 0 < run["produce"]["p50"] <= run["produce"]["p99"] <= run["produce"]["max"]
        if workload["consumers"]:
            assert run["end_to_end"]["count"] == run["produce"]["count"] or run["invalid"], run
        assert run["broker"]["cpu_s"] > 0 and run["broker"]["resident"] > 5 << 20 and run["broker"]["written"] > 0
    page = (disk_path / "report.html").read_text()
    # Curves are those of valid runs with a rate.
    has_curves = any(run["workload"]["rate"] and not run["invalid"] for run in runs)
    assert ("<svg" in page) == has_curves and "Millrace, relaxed flush" in page
    assert "https://" not in page and "<script" not in page, "the page must need nothing but itself"
    assert "(`end-to-end`)" in (disk_path / "report.md").read_text()
    assert not (disk_path / "broker").exists(), "the brokers' folders stay behind"


def test_compare_with_three_nodes_counts_all_of_them(disk_path):
    done = subprocess.run(
        [BENCH, "compare", "--nodes", "3", "--no-kafka", "--millrace", BINARY, "--dir", disk_path, "--rounds", "1",
         "--seconds", "1", "--warm-up", "1", "--memory", "256m", "--only", "full-1k-16k", "--brief-floor",
         "--file", short_workloads(disk_path, warm_up=1)],
        capture_output=True, text=True, timeout=300, env={**os.environ, "NO_COLOR": "1"},
    )
    assert done.returncode == 0, done.stdout + done.stderr
    runs, cold = runs_and_cold_variants(disk_path)
    assert cold == ["Millrace"]
    variants = ["Floor", "Floor, written", "Millrace", "Millrace, majority", "Millrace, memory", "Millrace, relaxed flush"]
    assert sorted(run["variant"] for run in runs) == variants, done.stdout + done.stderr
    for run in runs:
        assert run["workload"]["replicas"] == 3
        if run["variant"] == "Millrace":
            # Some bytes were written just before the measured time.
            assert run["broker"]["written"] > 2.5 * run["mb_per_s"] * 1e6, "each of three nodes writes all"
    assert "every partition has 3 replicas" in (disk_path / "report.md").read_text()
