"""`millrace-bench console` with a broker of this checkout. No time is asserted."""

import json
import subprocess

import pytest
from conftest import BINARY
from programs import BENCH, BENCH_MARKS

pytestmark = BENCH_MARKS


def test_pages_search_and_scrubber_give_their_figures(tmp_path):
    small = ["--rounds=1", "--page-rounds=1", "--seconds=1", "--memory=256m",
             "--topics=5", "--stored-mb=10", "--rate=100", "--refresh-ms=60"]
    command = [BENCH, "console", "--millrace", BINARY, "--dir", tmp_path, *small]
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stdout + done.stderr
    [(_, rows)] = json.loads((tmp_path / "console.json").read_text())
    found = {figure: value for figure, [value] in rows}
    assert found["page of groups, ms"] > 0
    for work in ["an open console", "a search", "the scrubber"]:
        assert found[f"beside {work}: its MB/s"] > 0 and found[f"producers' p99 beside {work} / alone"] > 0
        ratio = found[f"beside {work}: p99 of a round, ms"] / found["alone: p99 of a round, ms"]
        assert found[f"beside {work}: p99 of a round / alone"] == pytest.approx(ratio)
