"""scripts/test.sh on machines that lack programs. All but the shell's basic tools are fakes, so nothing
is built or installed."""

import pathlib
import shutil
import subprocess

import pytest
from conftest import ROOT

BASIC = ["bash", "awk", "cat", "cmp", "dirname", "grep", "mkdir", "realpath", "sed", "sort", "tail", "tee"]
RUST_AND_C = ["cargo", "clippy-driver", "rustfmt", "rustup", "cc"]
BUILD_TOOLS = ["git", "make", "c++", "chrt", "python3"]
# What a fake does after it has noted its call.
BEHAVIOUR = {
    "cargo": """[ "$1" = --version ] || echo "$RUSTC_WORKSPACE_WRAPPER|$GLOMMIO_LIBURING_DIR|$*" >>"$HOME/builds"
                echo 'test result: ok. 1 passed; 0 failed; 0 ignored'""",
    "id": "echo 1000",
}


class Machine:
    def __init__(self, home: pathlib.Path, programs: list[str], behaviour: dict[str, str] | None = None) -> None:
        self.home = home
        tools = home / "target/test-tools"
        (tools / "venv/bin").mkdir(parents=True)
        (home / "bin").mkdir()
        for name in BASIC:
            (home / "bin" / name).symlink_to(shutil.which(name))
        # The Python clients count as installed.
        shutil.copy(ROOT / "tests/compat/requirements.txt", tools)
        for path in [tools / "venv/bin/python", *(home / "bin" / name for name in ["id", *programs])]:
            does = (BEHAVIOUR | (behaviour or {})).get(path.name, "")
            path.write_text(f'#!/bin/sh\necho "{path.name} $*" >>"$HOME/calls"\n{does}\n')
            path.chmod(0o755)
        (home / "builds").touch()

    def run(self, *arguments: str, script: str = "test.sh") -> subprocess.CompletedProcess[str]:
        environment = {"PATH": self.home / "bin", "HOME": self.home, "CARGO_TARGET_DIR": self.home / "target"}
        command = [ROOT / "scripts" / script, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)

    def noted(self, file: str) -> str:
        return (self.home / file).read_text()


def named(text: str) -> set[str]:
    return {line.split()[0].rstrip(":,") for line in text.splitlines() if line.startswith("  ")}


def skipped(done: subprocess.CompletedProcess[str]) -> list[str]:
    assert done.returncode == 0, done.stdout + done.stderr
    return [line.removeprefix("SKIPPED ").split(":")[0] for line in done.stdout.splitlines() if line.startswith("SKIPPED")]


@pytest.mark.parametrize("part, needed, not_needed", [
    ("all", {*BUILD_TOOLS, "cc", "rustfmt", "rustup", "shellcheck", "kcat", "chromium"}, {"cargo", "go", "spin"}),
    ("lint", {"cc", "git", "python3", "rustfmt", "rustup", "shellcheck"}, {"make", "kcat"}),
    ("rust", {"cc", "git", "make", "c++", "chrt", "clippy-driver", "rustfmt"}, {"python3", "kcat"}),
    ("clients", {"cc", "git", "make", "c++", "python3", "kcat", "chromium"}, {"rustfmt", "shellcheck"}),
    ("quick", {"cc"}, {*BUILD_TOOLS, "clippy-driver", "rustfmt"}),
])
def test_all_missing_programs_are_named_before_any_build(tmp_path, part, needed, not_needed):
    machine = Machine(tmp_path, ["cargo", "apt-get"])
    done = machine.run(part)
    found = named(done.stderr.partition("install these first")[2])
    assert (done.returncode, needed - found, not_needed & found) == (1, set(), set()), done.stderr
    assert "cc: apt-get install gcc" in done.stderr
    assert machine.noted("builds") == "" and "apt-get" not in machine.noted("calls")


def test_root_is_not_asked_for_what_gets_installed_or_is_optional(tmp_path):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS, "apt-get"], {"id": "echo 0"})
    tools = str(tmp_path / "target/test-tools")
    done = machine.run(tools, "check:all", "clients", script="test-tools.sh")
    assert done.returncode == 0, done.stderr
    assert named(done.stderr) >= {"mvn", "javac", "go", "npm"} and not named(done.stderr) & {"kcat", "shellcheck", "spin"}
    assert "apt-get install -y -q --no-install-recommends kcat" in machine.noted("calls")


def test_programs_that_are_there_but_incomplete_are_named(tmp_path):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS, "mvn", "apt-get"], {"id": "echo 0", "rustfmt": "exit 1", "python3": "exit 1"})
    done = machine.run()
    assert named(done.stderr.partition("install these first")[2]) == {"rustfmt", "python3", "javac"}


def test_quick_runs_with_cargo_and_cc_alone_and_says_what_it_left_out(tmp_path):
    machine = Machine(tmp_path, ["cargo", "cc"])
    assert skipped(machine.run("quick")) == [
        "clippy", "the test of the generated Kafka messages", "the Rust tests with librdkafka", "the Python clients"]
    builds = machine.noted("builds")
    assert all(line.startswith("|liburing|test ") for line in builds.splitlines()), builds
    assert "rdkafka" not in builds and "pytest" not in machine.noted("calls")
    test = "what_is_committed_is_what_the_table_makes"
    assert f"--skip=tests::{test}" in builds and f"fn {test}(" in (ROOT / "net/protocol/src/main.rs").read_text()


def test_quick_as_root_leaves_out_the_python_clients_without_ip(tmp_path):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS, "unshare"])
    assert skipped(machine.run("quick")) == ["the Python clients"]


def test_quick_with_all_programs_leaves_out_nothing_and_shares_the_build(tmp_path):
    quick, full = (Machine(tmp_path / name, [*RUST_AND_C, *BUILD_TOOLS]) for name in ("quick", "full"))
    assert skipped(quick.run("quick")) == skipped(full.run("rust")) == []
    assert "test_python_clients.py" in quick.noted("calls")
    ours, theirs = (machine.noted("builds").splitlines()[0] for machine in (quick, full))
    assert ours == theirs.replace("--all-targets", "--tests")
    assert ours.startswith("clippy-driver||test ") and "rdkafka" in ours
