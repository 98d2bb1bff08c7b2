"""Runs shell commands from the documentation in namespaces of their own."""

import os
import subprocess

import pytest
from conftest import BINARY, clean_environment
from needs import need, need_programs_in

NAMESPACES = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]


def run(folder, script):
    """Runs commands in bash with `millrace` on the PATH; returns what they print."""
    if subprocess.run([*NAMESPACES, "true"], check=False, capture_output=True).returncode:
        pytest.skip("namespaces cannot be made here")
    need("ip")
    need_programs_in(script)
    (folder / "bin").mkdir()
    (folder / "bin" / "millrace").symlink_to(BINARY)
    prepare = "set -eo pipefail; ip link set lo up; for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done\n"
    wait = "listens() { until (echo > /dev/tcp/${1/:/\\/}) 2> /dev/null; do sleep 0.05; done; }\n"
    environment = {**clean_environment(), "PATH": f"{folder / 'bin'}:{os.environ['PATH']}", "HOME": str(folder)}
    done = subprocess.run(
        [*NAMESPACES, "bash", "-c", prepare + wait + script],
        cwd=folder, env=environment, check=False, capture_output=True, text=True, timeout=200,
    )
    assert done.returncode == 0, f"{done.stdout[-2000:]}\n{done.stderr[-4000:]}"
    return done.stdout
