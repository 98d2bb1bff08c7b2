"""Where the programs are that `scripts/test.sh` builds and installs for the tests."""

import os
import pathlib

import pytest
from conftest import BINARY

# Of the clients in other languages.
SOURCES = pathlib.Path(__file__).parents[1] / "programs"
GO = os.environ.get("MILLRACE_TEST_GO", "")
JS = os.environ.get("MILLRACE_TEST_JS", "")
MODULES = str(pathlib.Path(JS) / "node_modules")
RUST = os.environ.get("MILLRACE_TEST_RUST", "")
# The programs of examples/ are built beside that one, also if the broker is another build.
EXAMPLES = pathlib.Path(RUST or BINARY).parent
BENCH = BINARY.with_name("millrace-bench")
# The marks of tests of the benchmark harness. Its smoke test, test_benchmark.py, runs in CI.
BENCH_MARKS = [
    pytest.mark.soak(only=True),
    pytest.mark.runs("millrace-bench"),
    pytest.mark.skipif(not BENCH.exists(), reason="the workspace's binaries are not built"),
]
