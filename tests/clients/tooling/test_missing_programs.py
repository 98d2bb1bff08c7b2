"""scripts/test.sh on machines that lack programs. All but the shell's basic tools are fakes, so nothing
is built or installed."""

import os
import pathlib
import re
import shutil
import subprocess

import pytest
from conftest import ROOT

BASIC = ["bash", "awk", "cat", "cmp", "dirname", "grep", "mkdir", "realpath", "sed", "sort", "tail", "tee"]
RUST_AND_C = ["cargo", "clippy-driver", "rustfmt", "rustup", "cc"]
BUILD_TOOLS = ["git", "make", "c++", "python3"]
PASSES = "echo 'test result: ok. 1 passed; 0 failed; 0 ignored'"
# What a fake does after it has noted its call.
BEHAVIOUR = {
    "cargo": f"""case $1 in --version | fetch) exit ;; esac
                 echo "$RUSTC_WORKSPACE_WRAPPER|$GLOMMIO_LIBURING_DIR|$CARGO_INCREMENTAL|$*" >>"$HOME/builds"
                 {PASSES}""",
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
        shutil.copy(ROOT / "tests/clients/programs/requirements.txt", tools)
        for path in [tools / "venv/bin/python", *(home / "bin" / name for name in ["id", *programs])]:
            does = (BEHAVIOUR | (behaviour or {})).get(path.name, "")
            path.write_text(f'#!/bin/sh\necho "{path.name} $*" >>"$HOME/calls"\n{does}\n')
            path.chmod(0o755)
        (home / "builds").touch()

    def run(
        self, *arguments: str, script: str = "test.sh", checkout: pathlib.Path = ROOT, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        environment = {"PATH": self.home / "bin", "HOME": self.home, "CARGO_TARGET_DIR": self.home / "target", **variables}
        command = [checkout / "scripts" / script, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)

    def noted(self, file: str) -> str:
        return (self.home / file).read_text()


def named(text: str) -> set[str]:
    return {line.split()[0].rstrip(":,") for line in text.splitlines() if line.startswith("  ")}


def skipped(done: subprocess.CompletedProcess[str]) -> list[str]:
    assert done.returncode == 0, done.stdout + done.stderr
    return [line.removeprefix("SKIPPED ").split(":")[0] for line in done.stdout.splitlines() if line.startswith("SKIPPED")]


def when(argument: str, does: str) -> dict[str, str]:
    """A cargo that does something else if it gets this argument."""
    return {"cargo": f'case "$*" in *"{argument}"*) {does}; exit ;; esac\n{BEHAVIOUR["cargo"]}'}


@pytest.mark.parametrize("part, needed, optional, unused", [
    ("all", {"cc"}, {"make", "python3", "rustfmt", "rustup", "shellcheck", "kcat", "chromium", "go"}, set()),
    ("tests", {"cc"}, {"make", "python3", "kcat", "chromium", "go"}, {"shellcheck", "spin", "clippy-driver"}),
    ("checks", {"cc"}, {"python3", "clippy-driver", "shellcheck", "spin"}, {"chromium"}),
    ("lint", {"cc"}, {"python3", "rustfmt", "rustup", "shellcheck"}, {"make", "kcat"}),
    ("rust", {"cc"}, {"make", "c++", "clippy-driver", "rustfmt"}, {"python3", "kcat"}),
    ("clients", {"cc", "python3"}, {"make", "c++", "kcat", "chromium"}, {"rustfmt", "shellcheck"}),
    ("quick", {"cc"}, {"python3", "clippy-driver"}, {"kcat"}),
])
def test_all_missing_programs_are_named_before_any_build(tmp_path, part, needed, optional, unused):
    machine = Machine(tmp_path, ["cargo", "apt-get"])
    done = machine.run(part)
    wished, required = map(named, done.stderr.split("install these first"))
    assert (done.returncode, required) == (1, needed), done.stderr
    assert optional <= wished and not unused & wished
    assert "cc: apt-get install gcc" in done.stderr
    assert machine.noted("builds") == "" and "apt-get" not in machine.noted("calls")


@pytest.mark.parametrize("apt_get", ["exit 0", "exit 100"])
def test_root_is_not_asked_for_what_gets_installed_and_goes_on_without_it(tmp_path, apt_get):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS, "apt-get"], {"id": "echo 0", "apt-get": apt_get})
    tools = str(tmp_path / "target/test-tools")
    done = machine.run(tools, "check:all", "clients", script="test-tools.sh")
    assert done.returncode == 0, done.stderr
    assert named(done.stderr) >= {"mvn", "javac", "go", "npm"} and not named(done.stderr) & {"kcat", "shellcheck", "spin"}
    assert "apt-get install -y -q --no-install-recommends kcat" in machine.noted("calls")


def test_programs_that_are_too_old_or_incomplete_count_as_missing(tmp_path):
    old = {"rustfmt": "exit 1", "go": "exit 2", "javac": "echo javac 11.0.22", "node": "echo v18.19.0", "openssl": "echo OpenSSL 1.1.1w"}
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS, *old, "mvn", "npm", "apt-get"], old)
    done = machine.run()
    assert done.returncode == 0 and named(done.stderr) >= old.keys(), done.stdout + done.stderr
    assert not re.findall("(?m)^(?:go build|mvn|npm|apt-get).*", machine.noted("calls"))


@pytest.mark.parametrize("part, more", [("tests", []), ("quick", ["clippy"])])
def test_cargo_and_cc_are_enough_and_what_is_left_out_is_named(tmp_path, part, more):
    machine = Machine(tmp_path, ["cargo", "cc"])
    assert skipped(machine.run(part)) == [*more, "the Rust tests with librdkafka", "client tests"]
    builds = machine.noted("builds")
    assert all(line.startswith("|liburing|") for line in builds.splitlines()), builds
    assert "rdkafka" not in builds and "-m pytest" not in machine.noted("calls")


def test_with_all_programs_the_parts_leave_out_nothing_and_share_the_build(tmp_path):
    first_builds = set()
    for part in ("tests", "quick", "rust"):
        machine = Machine(tmp_path / part, [*RUST_AND_C, *BUILD_TOOLS])
        assert skipped(machine.run(part)) == []
        assert ("test_python_clients.py" in machine.noted("calls")) == (part == "quick")
        first_builds.add(machine.noted("builds").splitlines()[0].replace("--all-targets", "--tests"))
    [build] = first_builds
    assert build.startswith("clippy-driver|||test ") and "rdkafka" in build


def test_files_are_touched_only_after_a_run_of_another_checkout(tmp_path):
    machine = Machine(tmp_path / "home", [*RUST_AND_C, *BUILD_TOOLS])
    for name in ("find", "touch", "xargs"):
        (machine.home / "bin" / name).symlink_to(shutil.which(name))
    for name in ("first", "second"):
        shutil.copytree(ROOT / "scripts", tmp_path / name / "scripts")
        (tmp_path / name / "tests/upgrades").mkdir(parents=True)
        shutil.copy(ROOT / "tests/upgrades/upgrade-from", tmp_path / name / "tests/upgrades")

    def is_touched(name):
        source = tmp_path / name / "main.rs"
        source.touch()
        os.utime(source, (0, 0))
        assert skipped(machine.run("rust", "lib", checkout=tmp_path / name)) == []
        return source.stat().st_mtime > 0

    assert [is_touched(name) for name in ("first", "first", "second", "second", "first")] == [False, False, True, False, True]


def test_a_rust_test_that_cannot_run_is_a_skip_which_only_our_own_variable_forbids(tmp_path):
    unable = when("--test simulation", f"echo 'test rings ... SKIPPED rings: no io_uring' >&2; {PASSES}")
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS], unable)
    done = machine.run(CI="true")
    assert skipped(done) == ["rings"] and done.stdout.endswith("\n2 passed, 0 failed, 1 skipped\n")
    assert machine.run(MILLRACE_TEST_NO_SKIPS="1").returncode == 1


@pytest.mark.parametrize("behaviour, failure", [
    (when("--no-run", "false"), "the run ended early"),
    (when("fetch", "false"), "installing clients"),
    (when("--test simulation", "false"), "the simulation"),
    (when("--skip", "false"), "Rust tests"),
    ({"python": "exit 3"}, "client tests"),
])
def test_a_step_that_fails_fails_the_run(tmp_path, behaviour, failure):
    done = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS], behaviour).run()
    assert done.returncode == 1 and f"\nFAILED {failure}" in done.stdout, done.stdout + done.stderr
    assert re.search(r"(?m)^ +\d+ +\d+  building the tests$", done.stdout)


def steps(done: subprocess.CompletedProcess[str]) -> list[str]:
    """In the order in which they have ended."""
    return re.findall(r"(?m)^test\.sh: \S+ (.*): \d+ CPU seconds$", done.stderr)


def test_all_has_the_steps_of_both_parts_and_the_cheapest_first(tmp_path):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS])
    ended = steps(machine.run("all"))
    # The build of all targets includes that of the tests.
    assert {*ended, "building the tests"} == {*steps(machine.run("tests")), *steps(machine.run("checks"))}
    order = ["formatting", "building all targets", "Rust tests", "documentation", "client tests"]
    assert [step for step in ended if step in order] == order


@pytest.mark.parametrize("part", ["tests", "all", "quick"])
def test_no_test_of_a_time_runs_beside_the_simulation(tmp_path, part):
    told = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS]).run(part).stderr
    assert re.search(r"(?s)Rust tests of times: .*simulation, in the background.*simulation: .*client tests of times\n", told), told


@pytest.mark.parametrize("behaviour, last", [
    (when("fmt --all", "false"), "formatting"),
    (when("--skip", "false"), "Rust tests"),
    (when("--test simulation", "false"), "the simulation"),
    ({"python": "exit 3"}, "client tests"),
])
def test_a_run_that_fails_fast_ends_at_the_first_failure(tmp_path, behaviour, last):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS], behaviour)
    done = machine.run("--fail-fast", "all" if last == "formatting" else "tests")
    assert done.returncode == 1 and f"\nFAILED {last}" in done.stdout, done.stdout + done.stderr
    assert steps(done)[-1] == last
    assert ("--exitfirst" in machine.noted("calls")) == ("-m pytest" in machine.noted("calls")) == (last == "client tests")
    assert "--no-fail-fast" not in machine.noted("builds")


def test_warnings_fail_only_the_parts_for_developers(tmp_path):
    machine = Machine(tmp_path, [*RUST_AND_C, *BUILD_TOOLS], when("--no-run", "echo 'warning: a new lint' >&2"))
    assert machine.run().returncode == 0
    assert "FAILED the build of all targets has warnings" in machine.run("rust").stdout
