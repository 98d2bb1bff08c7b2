"""docs/reference/metrics.md is what scripts/metrics-reference.py makes from a running cluster."""

import subprocess
import sys

from conftest import BINARY, ROOT


def test_the_reference_of_metrics_is_current(tmp_path):
    subprocess.run([sys.executable, ROOT / "scripts/metrics-reference.py", BINARY, "--to", tmp_path / "metrics.md"], check=True)
    assert (ROOT / "docs/reference/metrics.md").read_text() == (tmp_path / "metrics.md").read_text(), f"run scripts/metrics-reference.py {BINARY}"
