"""Short runs of the benchmark harness, as a user starts them."""

import json
import pathlib
import re
import subprocess

import pytest
from conftest import BINARY
from programs import BENCH

pytestmark = pytest.mark.runs("millrace-bench")


def bench(command, *args, **options):
    words = [BENCH, command, "--millrace", BINARY, *map(str, args)]
    return subprocess.run(words, capture_output=True, text=True, timeout=300, **options)


def test_librdkafka_receives_all_that_it_produced(broker, tmp_path):
    command = [BENCH, "run", "--target", broker.bootstrap, "--client", "librdkafka", "--workload", "end-to-end"]
    command += ["--rate", "500", "--warm-up", "1", "--seconds", "2", "--out", tmp_path]
    # On a busy machine the generator is late, which makes the result invalid but not incomplete.
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    result = json.loads((tmp_path / "end-to-end-target-1.json").read_text())
    assert result["produce"]["count"] == result["end_to_end"]["count"] == 1000, done.stdout + done.stderr


def test_a_failed_start_quotes_the_log_and_keeps_it(disk_path):
    done = bench("compare", "--no-kafka", "--brief-floor", "--dir", disk_path, "--memory", "1MiB")
    assert done.returncode == 1 and "64MiB" in done.stderr, done.stderr
    log = pathlib.Path(re.search(r"\S+/broker\.log", done.stderr)[0])
    assert "64MiB" in log.read_text()


def test_tune_deletes_no_other_files_of_its_folder(tmp_path):
    (tmp_path / "own").write_text("kept")
    done = bench("tune", "--dir", tmp_path, "--set", "cores=many")
    assert "did not start" in done.stderr, done.stderr
    assert (tmp_path / "own").read_text() == "kept"
