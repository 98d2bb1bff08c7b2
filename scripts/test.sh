#!/usr/bin/env bash
# Runs the tests, each of them once. `--help` says which parts there are.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/test.sh [--fail-fast] [tests | checks | all | quick | lint]
       scripts/test.sh [--fail-fast] rust [TARGET [FILTER…]]
       scripts/test.sh [--fail-fast] clients [PYTEST ARGUMENTS…]

  tests     this checkout's Rust tests, simulations and tests with real clients (default)
  checks    `lint`, clippy, the documentation and its examples, and the tests with the last release
  all       both, as CI does: linters, the build, Rust tests, the simulation, and then clients
  quick     clippy; the Rust tests and the simulations, with one seed; the Python clients
  lint      formatting, licences and banned crates; ruff, mypy, shellcheck, ESLint and tsc;
            the client for macOS, and its packages; the models of replication
  rust      clippy, docs; unit, property, crash and simulation tests. With a TARGET it builds and
            runs only that: a test program such as `simulation`, `it` or `documents`, or `lib`, `bins`
            or `doc`. `engine:it` runs only that of millrace-engine, and `broker:lib` the broker's
            unit tests. Further arguments go to the program, such as a filter or --nocapture
  clients   real clients and tools against brokers of this checkout. It builds the broker, and
            the other programs that the selected tests run. MILLRACE_TEST_BINARY names another
            build of the broker, with millrace-bench beside it

--fail-fast ends the run at the first check, Rust test program or client test that fails. The client
tests then wait for the simulation's result, so a run that passes takes longer.

Only Rust and a C compiler are required. Clients and linters are installed into target/test-tools,
and for root also system programs, by apt-get. What needs a program that is missing or too old, or a
right that the user lacks, is skipped. With MILLRACE_TEST_NO_SKIPS=1 a skip fails the run.

The last lines give each step's CPU time, what was skipped and why, and what failed. A check or a
build that fails counts as a failed test. Tests that only scripts/soak.sh runs are not counted.
HELP
}
FAIL_FAST=false
CARGO_ON_FAILURE=(--no-fail-fast)
PYTEST_ON_FAILURE=()
if [ "${1:-}" = --fail-fast ]; then
  FAIL_FAST=true
  CARGO_ON_FAILURE=()
  PYTEST_ON_FAILURE=(--exitfirst)
  shift
fi
PART=${1:-tests}
case "$PART" in
  tests | checks | all | quick | lint | rust | clients) ;;
  help | -h | --help) usage; exit ;;
  *) usage >&2; exit 2 ;;
esac
[ $# -gt 0 ] && shift
cd "$(dirname "$0")/.."
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
WORK="$TARGET/test-tools"
mkdir -p "$WORK"
# A checkout that is built once gains nothing from incremental compilation.
[ "${CI:-}" != true ] || export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# Panics name their lines without debug information.
export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-none}
# Clients that only tests use are not optimised: those in Go, and librdkafka, which takes a minute. It
# goes by CFLAGS alone, all other C code by HOST_CFLAGS.
export CFLAGS=${CFLAGS:-"-O0 -g0"} HOST_CFLAGS=${HOST_CFLAGS:-"-O1 -g0"} GOFLAGS=${GOFLAGS:-"'-gcflags=all=-N -l'"}
# Rust tests whose result depends on a time. Client tests of that kind have the marker `alone`.
RUST_ALONE=(
  quic::a_connection_to_a_dead_peer_ends_soon_after_a_long_pause
  a_busy_task_that_yields_holds_up_neither_timers_nor_sockets
  background_tasks_get_a_small_part_of_a_busy_thread
  requests_allocate_and_read_the_clock_seldom
)
# Client tests that run side by side. One runs up to three brokers and a JVM but waits most of the
# time, so two cores bear four.
WORKERS=4

# shellcheck source=scripts/test/test-steps.sh
. scripts/test/test-steps.sh

tools() { # PARTS OF test-tools.sh…
  scripts/test-tools.sh "$WORK" "$@"
}

has() { # PROGRAMS…
  tools "${@/#/has:}"
}

# Succeeds if the programs are there, and otherwise notes a skip.
can_run() { # WHAT, PROGRAMS…
  local program
  for program in "${@:2}"; do
    has "$program" || { skip "$1: needs $program"; return 1; }
  done
}

# Building

# All parts have the same features and the same compiler, so that they share one build.
PACKAGES=(--workspace --features "millrace-client/tokio,millrace-client/glommio")
WRAPPER=
if has make c++; then PACKAGES+=(--features "millrace-bench/rdkafka,millrace-compat/clients"); fi
if has clippy-driver; then WRAPPER=clippy-driver; fi
# The build of glommio runs git unless it is told where its own copy of liburing is.
has git || export GLOMMIO_LIBURING_DIR=liburing
# Dependencies get the features that they have in tests only if a test is built, too. Without this
# small one, many crates would be compiled a second time.
BROKER=("${PACKAGES[@]}" --bin millrace --test layers)

# Cargo goes by the times of files, so it would take another checkout's later build for this one's.
claim_target_folder() {
  local note="$WORK/last-checkout.txt" checkout
  checkout=$(pwd -P)
  if [ -e "$note" ] && [ "$(cat "$note")" != "$checkout" ]; then
    announce "$(cat "$note") has built in $TARGET, so our crates are compiled again"
    scripts/test/list-files.sh | xargs -d '\n' touch -c --
  fi
  echo "$checkout" >"$note"
}

# Cargo with clippy as the compiler of our crates: they are compiled once, for lints and tests.
linted() {
  RUSTC_WORKSPACE_WRAPPER=$WRAPPER cargo "$@"
}

build() { # WHAT, CARGO ARGUMENTS…
  step "building $1" linted "${@:2}" --quiet
  # A newer Rust has new warnings, which must not fail a user's tests. Cargo repeats them in `checks`.
  if [ "$PART" != tests ] && grep -q '^warning' "$(log_of "building $1")"; then
    fail "the build of $1 has warnings"
    stop_if_failing_fast
  fi
}

build_tests() {
  build "the tests" test "${PACKAGES[@]}" --tests --no-run
}

build_examples() {
  # They choose other features of rkyv, and have the client as an application gets it by default.
  build "the examples" build --manifest-path examples/Cargo.toml --target-dir "$TARGET" --locked
}

# Checks

clippy() {
  can_run "clippy" clippy-driver || true
  build "all targets" test "${PACKAGES[@]}" --all-targets --no-run
  build_examples
}

# These compile nothing.
lint_sources() {
  if can_run "formatting" rustfmt; then
    check "formatting" cargo fmt --all --check
    check "formatting of the examples" cargo fmt --manifest-path examples/Cargo.toml --check
  fi
  check "installing linters" tools lint
  if can_run "ruff, mypy and shellcheck" python3 shellcheck; then
    check "ruff, mypy and shellcheck" env PATH="$WORK/lint/bin:$PATH" scripts/test/lint-scripts.sh
  fi
  if can_run "ESLint and tsc" node npm; then
    check "ESLint and tsc" scripts/test/lint-javascript.sh "$WORK/js-lint"
  fi
  check "licences and banned crates" "$WORK/deny/bin/cargo-deny" --locked check licenses bans sources
}

lint_client_and_models() {
  check "the client's packages" scripts/test/check-client.sh package --no-verify
  if can_run "the client for macOS" rustup clippy-driver; then
    check "the client for macOS" scripts/test/check-client.sh macos
  fi
  if can_run "the models of replication" spin gcc; then
    check "the models of replication" scripts/test/check-model.sh
  fi
}

lint() {
  lint_sources
  lint_client_and_models
}

documentation() {
  check "examples in the documentation" linted test "${PACKAGES[@]}" "${CARGO_ON_FAILURE[@]}" --doc
  MILLRACE_TEST_DOC_DIR="$WORK/doc" RUSTDOC="$PWD/scripts/test/rustdoc-pages.sh" \
    check "documentation" linted test "${PACKAGES[@]}" --doc --quiet
}

fewer_features() {
  check "the cores without I/O" cargo check --quiet -p millrace-engine -p millrace-net -p millrace-client --no-default-features
  check "millrace-bench without librdkafka" cargo check --quiet -p millrace-bench
}

# Rust tests

# Prints a setting with which cargo runs only the test programs of some crates.
runner_for() { # = | != , PACKAGE
  local runner="[ \"\$CARGO_PKG_NAME\" $1 $2 ] || exit 0; exec \"\$@\""
  echo "target.'cfg(all())'.runner = ['sh', '-c', '$runner', 'sh']"
}

# It needs only CPU time, and gets what the other tests leave while they wait.
simulation() {
  chrt --idle --pid 0 "$BASHPID" 2>/dev/null || true
  linted test "${PACKAGES[@]}" --test simulation
}

# The simulation starts after the tests of times, and runs on until `finish_background`.
rust_tests() {
  local test=(linted test "${PACKAGES[@]}" "${CARGO_ON_FAILURE[@]}" --config "$(runner_for '!=' millrace-simulation)")
  can_run "the Rust tests with librdkafka" make c++ || true
  check "Rust tests of times" "${test[@]}" --tests --quiet -- --exact --test-threads=1 "${RUST_ALONE[@]}"
  start_background "the simulation" simulation
  check "Rust tests" "${test[@]}" --tests -- --exact "${RUST_ALONE[@]/#/--skip=}"
}

# One target, with the features of the whole workspace. `--package` would change those, so cargo builds
# the target in every crate that has it, and a runner leaves out the programs of the other crates.
rust_target() { # [CRATE:]TARGET, ARGUMENTS OF THE TEST PROGRAM…
  local target=${1#*:} package='' test=(test "${PACKAGES[@]}" "${CARGO_ON_FAILURE[@]}")
  [[ $1 != *:* ]] || package=${1%%:*}
  [[ $package =~ ^(millrace.*)?$ ]] || package=millrace-$package
  case "$target" in
    lib | bins | doc) test+=("--$target") ;;
    *) test+=(--test "$target") ;;
  esac
  # The client's tests start brokers.
  if [[ $target = it && $package =~ ^(millrace-client)?$ && -z ${MILLRACE_TEST_BINARY:-} ]]; then
    build "the broker" build "${BROKER[@]}"
  fi
  [ "$target" = doc ] || build "the tests" "${test[@]}" --no-run
  [ -z "$package" ] || test+=(--config "$(runner_for '=' "$package")")
  check "Rust tests" linted "${test[@]}" -- "${@:2}"
}

# Client tests

test_files=(tests/clients tests/upgrades) programs=()
RELEASE=$(cat tests/upgrades/upgrade-from)
PREVIOUS="$WORK/millrace-${RELEASE:0:8}"

run_pytest() ( # ARGUMENTS…
  [ ! -d "$WORK/java" ] || export MILLRACE_TEST_JAVA_LIB="$WORK/java"
  [ ! -d "$WORK/go" ] || export MILLRACE_TEST_GO="$WORK/go"
  [ ! -d "$WORK/js/node_modules" ] || export MILLRACE_TEST_JS="$WORK/js"
  [ ! -e "$PREVIOUS" ] || export MILLRACE_TEST_PREVIOUS="$PREVIOUS"
  export MILLRACE_TEST_RUST="$TARGET/debug/millrace-compat" MILLRACE_TEST_BINARY="${MILLRACE_TEST_BINARY:-$TARGET/debug/millrace}"
  export MILLRACE_TEST_KAFKA_PYTHON="$WORK/suite"
  # Each worker would otherwise compile all test files again.
  unset PYTHONDONTWRITEBYTECODE
  # Most tests do not need a disk, and would only wait for each other's flushes.
  memory_gib=$(df --output=avail -B 1G /dev/shm 2>/dev/null | tail -n 1)
  if [ "${memory_gib:-0}" -ge 16 ] && ! grep -q ' /dev/shm .*noexec' /proc/mounts; then
    in_memory=$(mktemp -d -p /dev/shm millrace-test.XXXXXX) || exit
    trap 'rm -rf "$in_memory"' EXIT
    chmod 755 "$in_memory"
    export MILLRACE_TEST_DISK="${TMPDIR:-/tmp}" TMPDIR="$in_memory"
  fi
  timeout=$((${MILLRACE_TEST_SOAK:-0} > 0 ? 600 * MILLRACE_TEST_SOAK : 300))
  # The timeout's signal cannot interrupt a client library's native code, so faulthandler ends the
  # process a little later. Exit code 5: the arguments select no test of this part.
  PATH="$WORK/kubernetes-helm/bin:$PATH:$WORK/promtool" "$WORK/venv/bin/python" -m pytest -q -W ignore -rfE --color=no --strict-markers \
    --timeout "$timeout" -o "faulthandler_timeout=$((timeout + 30))" -o faulthandler_exit_on_timeout=true \
    -o "cache_dir=$WORK/pytest" --costs-to="$CLIENT_COSTS" "${PYTEST_ON_FAILURE[@]}" "${test_files[@]}" "$@" || [ $? = 5 ]
)

# Sets `test_files` to the files of the selected tests, and `programs` to what their markers `runs` name.
select_client_tests() { # PYTEST ARGUMENTS…
  local selection="$WORK/selection.txt"
  : >"$selection"
  # With a folder, a file or a test's id among the arguments, pytest imports no other file.
  [[ " $*" != *" tests/"@(clients|upgrades)* ]] || test_files=()
  step "selecting client tests" run_pytest "$@" --collect-only -q --selection-to="$selection"
  [ -s "$selection" ] || return 0
  # Each worker would otherwise import all test files, which takes longer than most tests.
  [ ${#test_files[@]} = 0 ] || mapfile -t test_files < <(sed -n 's/^file //p' "$selection")
  mapfile -t programs < <(sed -n 's/^program //p' "$selection")
}

client_tests() { # PYTEST ARGUMENTS…
  if "$FAIL_FAST"; then finish_background; fi
  can_run "client tests" python3 || return 0
  check "client tests" run_pytest "$@" --part=together -n "$WORKERS" --dist worksteal
}

client_tests_of_times() { # PYTEST ARGUMENTS…
  # Even at idle priority the simulation slows them: two CPUs may be the threads of one core.
  finish_background
  has python3 || return 0
  check "client tests of times" run_pytest "$@" --part=alone -n 0
}

tests_with_last_release() { # PYTEST ARGUMENTS…
  [[ " ${programs[*]} " = *" release "* ]] || return 0
  [ -e "$PREVIOUS" ] || check "building the last release" scripts/test/build-last-release.sh "$PREVIOUS" "${BROKER[@]}"
  check "tests with the last release" run_pytest "$@" --part=release -n "$WORKERS" --dist worksteal
}

select_and_test_with_last_release() { # PYTEST ARGUMENTS…
  # The selection must not narrow later steps.
  local test_files=("${test_files[@]}")
  can_run "tests with the last release" python3 || return 0
  select_client_tests "$@" --part=release
  tests_with_last_release "$@"
}

# The parts

tests() { # PYTEST ARGUMENTS…
  # This mostly waits for the network.
  start_background "installing clients" tools clients
  build_tests
  build_examples
  finish_background
  rust_tests
  client_tests "$@"
  client_tests_of_times "$@"
}

checks() { # PYTEST ARGUMENTS…
  lint
  clippy
  documentation
  fewer_features
  check "installing clients" tools clients
  select_and_test_with_last_release "$@"
}

# The steps of `tests` and `checks`, the cheapest first.
all() { # PYTEST ARGUMENTS…
  lint_sources
  # Not earlier: the linters are installed with apt-get too, which runs only once at a time.
  start_background "installing clients" tools clients
  lint_client_and_models
  clippy
  finish_background
  rust_tests
  documentation
  fewer_features
  client_tests "$@"
  select_and_test_with_last_release "$@"
  client_tests_of_times "$@"
}

quick() {
  can_run "clippy" clippy-driver || true
  check "installing clients" tools python
  build_tests
  MILLRACE_SEED=1 MILLRACE_LOGGING_LEVEL=error rust_tests
  test_files=(tests/clients/applications/test_python_clients.py)
  # The command that repeats a failure of the simulation needs the seed.
  if "$FAIL_FAST"; then MILLRACE_SEED=1 finish_background; fi
  client_tests
  MILLRACE_SEED=1 finish_background
  client_tests_of_times
}

rust() {
  clippy
  rust_tests
  documentation
  fewer_features
  finish_background
}

clients() { # PYTEST ARGUMENTS…
  local program binaries=()
  check "installing clients" tools clients
  select_client_tests "$@"
  for program in "${programs[@]}"; do
    case "$program" in
      millrace-*) if has make c++; then binaries+=(--bin "$program"); fi ;;
      examples) build_examples ;;
    esac
  done
  build "the broker" build "${BROKER[@]}" "${binaries[@]}"
  client_tests "$@"
  tests_with_last_release "$@"
  client_tests_of_times "$@"
}

tools "check:$PART"
claim_target_folder
trap 'report $?' EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
case "$PART" in
  tests) tests "$@" ;;
  checks) checks "$@" ;;
  all) all "$@" ;;
  quick) quick ;;
  lint) lint ;;
  rust) if [ $# = 0 ]; then rust; else rust_target "$@"; fi ;;
  clients) clients "$@" ;;
esac
