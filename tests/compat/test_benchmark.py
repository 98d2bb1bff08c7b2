"""The benchmark's load through librdkafka, as a user of the harness runs it."""

import json
import pathlib
import subprocess

import pytest
from conftest import BINARY


@pytest.mark.runs("millrace-bench")
def test_librdkafka_receives_all_that_it_produced(broker, tmp_path):
    harness = pathlib.Path(BINARY).with_name("millrace-bench")
    command = [harness, "run", "--target", broker.bootstrap, "--client", "librdkafka", "--workload", "end-to-end"]
    command += ["--rate", "500", "--warm-up", "1", "--seconds", "2", "--out", tmp_path]
    # On a busy machine the generator is late, which makes the result invalid but not incomplete.
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    result = json.loads((tmp_path / "end-to-end-target-1.json").read_text())
    assert result["produce"]["count"] == result["end_to_end"]["count"] == 1000, done.stdout + done.stderr
