#!/usr/bin/env bash
# Runs all tests, each of them once. `--help` says which parts there are.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/test.sh [all | quick | lint | rust [TARGET [FILTER…]] | clients [PYTEST ARGUMENTS…]]

  all       everything, as CI does (default)
  quick     clippy; the Rust tests and the simulations, with one seed; the Python clients. It needs
            only Rust and a C compiler, and no root. What takes other programs is left out if they
            are missing, and listed as skipped
  lint      formatting, licences and banned crates; ruff, mypy, shellcheck, ESLint and tsc;
            the client for macOS, and its packages; the model of majority commits
  rust      clippy, docs; unit, property, crash and simulation tests. With a TARGET it builds and
            runs only that: a test program such as `simulation`, `it` or `documents`, or `lib`, `bins`
            or `doc`. `engine:it` runs only that of millrace-engine, and `broker:lib` the broker's
            unit tests. Further arguments go to the program, such as a filter or --nocapture
  clients   real clients and tools against brokers of this checkout. It builds the broker, and
            the other programs that the selected tests run. MILLRACE_TEST_BINARY names another
            build of the broker, with millrace-bench beside it

The packages that the tests need are installed into target/test-tools, or by apt-get. Programs that
are missing and cannot be installed so are named before anything is built. The last lines list the
slowest client tests and Rust test programs, what failed, and which tests were skipped and why. A
check or a build that fails counts as a failed test. With CI=true a skipped test is a failure, too.
Tests that only scripts/soak.sh runs are not selected, and not counted.
HELP
}
what=${1:-all}
case "$what" in
  all | quick | lint | rust | clients) ;;
  help | -h | --help) usage; exit ;;
  *) usage >&2; exit 2 ;;
esac
[ $# -gt 0 ] && shift
cd "$(dirname "$0")/.."
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
WORK="$TARGET/test-tools"
mkdir -p "$WORK"
# With what is not built by default.
WITHOUT_LIBRDKAFKA=(--workspace --features "millrace-client/tokio,millrace-client/glommio")
PACKAGES=("${WITHOUT_LIBRDKAFKA[@]}" --features "millrace-bench/rdkafka,millrace-compat/clients")
# Rust tests whose subject is a time. Client tests of that kind have the marker `alone`.
RUST_ALONE=(
  a_busy_task_that_yields_holds_up_neither_timers_nor_sockets
  background_tasks_get_a_small_part_of_a_busy_thread
)
# Client tests that run side by side. One runs up to three brokers and a JVM but waits most of the
# time, so two cores bear four.
WORKERS=4
# Lines in the list of the slowest tests.
SLOWEST=25

passed=0 failed=0 skipped=0 remarks=() durations=() in_memory='' spare_what='' spare_pid='' simulation_pid=''
test_files=(tests/compat) wrapper=clippy-driver rust_skips=()

step() { # WHAT BEGINS
  printf 'test.sh: %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$1" >&2
}

fail() { # WHAT
  failed=$((failed + 1))
  remarks+=("FAILED $1")
}

skip() { # WHAT AND WHY
  skipped=$((skipped + 1))
  remarks+=("SKIPPED $1")
}

has() { # PROGRAM
  scripts/test-tools.sh "$WORK" "has:$1"
}

# Runs a command that is no test. The script goes on if it fails.
check() { # WHAT, COMMAND…
  step "$1"
  "${@:2}" || fail "$1"
}

# Starts a check in the background, on CPU time that nothing else wants. One runs at a time.
in_spare_time() { # WHAT, COMMAND…
  step "$1, in the background"
  chrt --idle 0 "${@:2}" >"$WORK/spare.log" 2>&1 &
  spare_what=$1 spare_pid=$!
}

# Waits for that check, if there is one.
finish_spare() {
  [ -n "$spare_pid" ] || return 0
  check "$spare_what" wait "$spare_pid"
  spare_pid=
  cat "$WORK/spare.log" >&2
}

# Prints "SECONDS NAME" for each client test and each Rust test program in a log. Stable Rust does
# not time single tests.
durations_in() { # LOG
  awk '
    /^ +Running unittests / { crate = $NF; sub(/.*\//, "", crate); sub(/-[0-9a-f]+\)$/, "", crate) }
    /^ +Running / { program = crate " " $(NF - 1) }
    /^test result: / && program { printf "%.1f %s (%d tests)\n", $NF, program, $4 + $6; program = "" }
    /^[0-9.]+s (setup|call|teardown) +[^ ]+::/ { seconds[substr($0, index($0, $3))] += $1 }
    END { for (test in seconds) printf "%.1f %s\n", seconds[test], test }' "$1"
}

# Prints a command for each failed Rust test in a log. The one that cargo suggests has other features
# and no clippy, and would compile our crates again.
repetitions_in() { # LOG
  awk -v command="${MILLRACE_SEED:+MILLRACE_SEED=$MILLRACE_SEED }scripts/test.sh rust" '
    /^failures:$/ { is_list = 1; count = 0; next }
    is_list && /^    [^ ]+$/ { names[++count] = $1; next }
    { is_list = 0 }
    /^error: (doc)?test failed, to rerun pass `-p / {
      split($0, quoted, "`")
      split(quoted[2], words, " ")
      crate = words[2]
      sub(/^millrace-/, "", crate)
      target = words[3] == "--test" ? words[4] : words[3] == "--bin" ? "bins" : substr(words[3], 3)
      if (!count) print "repeat it: " command " " crate ":" target
      for (i = 1; i <= count; i++) print "repeat it: " command " " crate ":" target " --exact " names[i]
      count = 0
    }' "$1"
}

# Runs cargo test or pytest, and adds its tests to the counts.
count() { # WHAT, COMMAND…
  step "$1"
  local log="$WORK/${1// /-}.log" status=0 new_passed new_failed new_skipped
  "${@:2}" 2>&1 | tee "$log" || status=$?
  read -r new_passed new_failed new_skipped < <(awk '
    /^test result: / || /^[0-9]+ [a-z][a-z0-9, ]* in [0-9.]+s/ {
      for (i = 1; i < NF; i++) {
        if ($(i + 1) ~ /^passed/) passed += $i
        if ($(i + 1) ~ /^(failed|error)/) failed += $i
        if ($(i + 1) ~ /^(skipped|ignored|xfailed)/) skipped += $i
      }
    }
    # A test program that dies prints no result.
    /^  process didn.t exit successfully/ { failed += 1 }
    END { print passed + 0, failed + 0, skipped + 0 }' "$log")
  passed=$((passed + new_passed)) failed=$((failed + new_failed)) skipped=$((skipped + new_skipped))
  mapfile -t -O "${#remarks[@]}" remarks < <(grep -aE '^(FAILED|SKIPPED) |^ERROR [^ {]*\.py|^test .* \.\.\. (FAILED|ignored)' "$log")
  mapfile -t -O "${#remarks[@]}" remarks < <(repetitions_in "$log")
  mapfile -t -O "${#durations[@]}" durations < <(durations_in "$log")
  if [ "$status" != 0 ] && [ "$new_failed" = 0 ]; then
    fail "$1: exit code $status"
  fi
}

# The last lines and the exit code, however the script ends.
report() {
  local status=$? pid
  [ "$status" = 0 ] || fail "the run ended early, with exit code $status"
  [ $((passed + failed + skipped)) != 0 ] || [ "$what" = lint ] || fail "no test was selected"
  for pid in $spare_pid $simulation_pid; do
    { pkill -P "$pid"; kill "$pid"; } 2>/dev/null || true
  done
  [ -z "$in_memory" ] || rm -rf "$in_memory" || true
  step "done"
  if [ ${#durations[@]} != 0 ]; then
    echo "slowest, in seconds:"
    printf '%s\n' "${durations[@]}" | LC_ALL=C sort -rn | sed -n "1,${SLOWEST}s/^/  /p"
  fi
  [ ${#remarks[@]} = 0 ] || printf '%s\n' "${remarks[@]}"
  echo "$passed passed, $failed failed, $skipped skipped"
  if [ "$failed" != 0 ] || { [ "$skipped" != 0 ] && [ "${CI:-}" = true ]; }; then
    exit 1
  fi
}

# Cargo with clippy as the compiler of our crates: they are compiled once, for lints and tests.
linted() {
  RUSTC_WORKSPACE_WRAPPER=$wrapper cargo "$@"
}

compile_examples() {
  # They choose other features of rkyv, and have the client as an application gets it by default.
  linted build --manifest-path examples/Cargo.toml --target-dir "$TARGET" --locked --quiet
}

compile_everything() {
  local status=0
  linted test "${PACKAGES[@]}" --all-targets --no-run --quiet || status=$?
  compile_examples || status=$?
  return "$status"
}

# The broker, and the programs that markers `runs` name.
compile_programs() { # PROGRAMS…
  local program binaries=(--bin millrace)
  for program in "$@"; do
    [[ $program != millrace-* ]] || binaries+=(--bin "$program")
  done
  # Dependencies get the features that they have in tests only if a test is built, too. Without this
  # small one, many crates would be compiled a second time.
  linted build "${PACKAGES[@]}" "${binaries[@]}" --test layers --quiet || return
  [[ " $* " != *" examples "* ]] || compile_examples
}

# Compiles. Meanwhile tools are installed, which mostly waits for the network.
build() { # PARTS OF test-tools.sh AS ONE WORD, COMMAND…
  step "installing tools; clippy, building"
  local parts status=0
  read -r -a parts <<<"$1"
  scripts/test-tools.sh "$WORK" "${parts[@]}" >"$WORK/tools.log" 2>&1 &
  local installing=$!
  "${@:2}" 2>&1 | tee "$WORK/build.log" || status=$?
  wait "$installing" || status=$?
  cat "$WORK/tools.log" >&2
  if grep -q '^warning' "$WORK/build.log"; then
    fail "the build has warnings"
  fi
  return "$status"
}

lint() {
  check "formatting" cargo fmt --all --check
  check "formatting of the examples" cargo fmt --manifest-path examples/Cargo.toml --check
  check "the client for macOS" scripts/check-client.sh macos
  check "the client's packages" scripts/check-client.sh package --no-verify
  check "licences and banned crates" "$WORK/deny/bin/cargo-deny" --locked check licenses bans sources
  check "ruff, mypy and shellcheck" env PATH="$WORK/lint/bin:$PATH" scripts/lint-scripts.sh
  if [ -d "$WORK/js-lint" ]; then
    check "ESLint and tsc" scripts/lint-javascript.sh "$WORK/js-lint"
  else
    skip "ESLint and tsc: they need npm"
  fi
  if command -v spin >/dev/null; then
    check "the models of replication" scripts/check-model.sh
  else
    skip "the model of majority commits: it needs spin"
  fi
}

# All test programs except the simulation.
rust_programs() {
  local test=(linted test "${PACKAGES[@]}" --no-fail-fast --config "$(runner_for '!=' millrace-simulation)")
  count "Rust tests" "${test[@]}" --tests -- --exact "${RUST_ALONE[@]/#/--skip=}" "${rust_skips[@]}"
  count "Rust tests of times" "${test[@]}" --tests --quiet -- --exact --test-threads=1 "${RUST_ALONE[@]}"
}

rust() {
  rust_programs
  count "examples in the documentation" linted test "${PACKAGES[@]}" --no-fail-fast --doc
}

# Prints a setting with which cargo runs only the test programs of some crates.
runner_for() { # = | != , PACKAGE
  local runner="[ \"\$CARGO_PKG_NAME\" $1 $2 ] || exit 0; exec \"\$@\""
  echo "target.'cfg(all())'.runner = ['sh', '-c', '$runner', 'sh']"
}

# The broker's simulation needs only CPU time, and gets what the other tests leave while they wait.
start_simulation() {
  step "the simulation, in the background"
  {
    ! has chrt || chrt --idle --pid 0 "$BASHPID"
    RUSTC_WORKSPACE_WRAPPER=$wrapper exec cargo test "${PACKAGES[@]}" --test simulation
  } >"$WORK/simulation.out" 2>&1 &
  simulation_pid=$!
}

finish_simulation() {
  local status=0
  step "waiting for the simulation"
  wait "$simulation_pid" || status=$?
  simulation_pid=
  count "the simulation" awk "1; END { exit $status }" "$WORK/simulation.out"
}

rust_with_one_seed() {
  local -x MILLRACE_SEED=1 MILLRACE_LOGGING_LEVEL=error
  start_simulation
  rust_programs
  finish_simulation
}

# One target, with the features of the whole workspace. `--package` would change those, so cargo builds
# the target in every crate that has it, and a runner leaves out the programs of the other crates.
rust_target() { # [CRATE:]TARGET, ARGUMENTS OF THE TEST PROGRAM…
  local target=${1#*:} package='' test=(linted test "${PACKAGES[@]}" --no-fail-fast)
  [[ $1 != *:* ]] || package=${1%%:*}
  [[ $package =~ ^(millrace.*)?$ ]] || package=millrace-$package
  case "$target" in
    lib | bins | doc) test+=("--$target") ;;
    *) test+=(--test "$target") ;;
  esac
  # The client's tests start brokers.
  if [[ $target = it && $package =~ ^(millrace-client)?$ && -z ${MILLRACE_TEST_BINARY:-} ]]; then
    build "" compile_programs
  fi
  [ "$target" = doc ] || build "" "${test[@]}" --no-run --quiet
  [ -z "$package" ] || test+=(--config "$(runner_for '=' "$package")")
  count "Rust tests" "${test[@]}" -- "${@:2}"
}

# It holds cargo's lock, so no build may follow.
# shellcheck disable=SC2016
documentation() {
  in_spare_time "documentation, and the cores without I/O" env MILLRACE_TEST_DOC_DIR="$WORK/doc" sh -ec '
    RUSTC_WORKSPACE_WRAPPER=clippy-driver RUSTDOC=$(realpath scripts/rustdoc-pages.sh) cargo test --doc --quiet "$@"
    cargo check --quiet -p millrace-engine -p millrace-net -p millrace-client --no-default-features' sh "${PACKAGES[@]}"
}

run_pytest() { # ARGUMENTS…
  local timeout=$((${MILLRACE_TEST_SOAK:-0} > 0 ? 600 * MILLRACE_TEST_SOAK : 300))
  # The timeout's signal cannot interrupt a client library's native code, so faulthandler ends the
  # process a little later. Exit code 5: the arguments select no test of this part.
  "$WORK/venv/bin/python" -m pytest -q -W ignore -rfEs --color=no --strict-markers --timeout "$timeout" \
    --durations=0 --durations-min=5 -o "faulthandler_timeout=$((timeout + 30))" \
    -o faulthandler_exit_on_timeout=true -o "cache_dir=$WORK/pytest" "${test_files[@]}" "$@" || [ $? = 5 ]
}

# Builds the broker, and only those other programs that the selected tests run.
build_for_clients() { # PYTEST ARGUMENTS…
  local programs tools=clients selection="$WORK/selection.txt"
  step "selecting client tests"
  scripts/test-tools.sh "$WORK" python
  : >"$selection"
  # With a file or a test's id among the arguments, pytest imports no other file.
  [[ " $*" != *" tests/compat/test_"* ]] || test_files=()
  run_pytest "$@" --collect-only --selection-to="$selection" >"$WORK/selection.log" 2>&1 ||
    { cat "$WORK/selection.log" >&2; return 1; }
  [ -s "$selection" ] || return 0
  # Each worker would otherwise import all test files, which takes longer than most tests.
  [ ${#test_files[@]} = 0 ] || mapfile -t test_files < <(sed -n 's/^file //p' "$selection")
  mapfile -t programs < <(sed -n 's/^program //p' "$selection")
  [[ " ${programs[*]} " != *" release "* ]] || tools+=" release"
  build "$tools" compile_programs "${programs[@]}"
}

clients() { # PYTEST ARGUMENTS…
  local previous memory_gib
  [ ! -d "$WORK/java" ] || export MILLRACE_TEST_JAVA_LIB="$WORK/java"
  [ ! -d "$WORK/go" ] || export MILLRACE_TEST_GO="$WORK/go"
  [ ! -d "$WORK/js/node_modules" ] || export MILLRACE_TEST_JS="$WORK/js"
  export PATH="$PATH:$WORK/promtool"
  export MILLRACE_TEST_RUST="$TARGET/debug/millrace-compat" MILLRACE_TEST_BINARY="${MILLRACE_TEST_BINARY:-$TARGET/debug/millrace}"
  export MILLRACE_TEST_KAFKA_PYTHON="$WORK/suite"
  # Most tests do not need a disk, and would only wait for each other's flushes.
  memory_gib=$(df --output=avail -B 1G /dev/shm 2>/dev/null | tail -n 1) || true
  if [ "${memory_gib:-0}" -ge 16 ]; then
    in_memory=$(mktemp -d -p /dev/shm millrace-test.XXXXXX)
    chmod 755 "$in_memory"
    export MILLRACE_TEST_DISK="${TMPDIR:-/tmp}" TMPDIR="$in_memory"
  fi
  # These mostly wait and do not use the last release, so its build can go on beside them.
  count "client tests of times" run_pytest "$@" --part=alone -n 0
  finish_spare
  previous="$WORK/millrace-$(cat tests/compat/upgrade-from)"
  [ ! -e "$previous" ] || export MILLRACE_TEST_PREVIOUS="$previous"
  [ "$what" != all ] || documentation
  count "client tests" run_pytest "$@" --part=together -n "$WORKERS" --dist worksteal
  finish_spare
}

# With all programs at hand it has the features and the wrapper of the other parts, and shares their build.
quick() {
  local tools=python
  # The build of glommio runs git unless it is told where its own copy of liburing is.
  has git || export GLOMMIO_LIBURING_DIR=liburing
  if ! has clippy-driver; then
    wrapper=
    skip "clippy: it needs \`rustup component add clippy\`"
  fi
  if ! has rustfmt; then
    rust_skips=(--skip=tests::what_is_committed_is_what_the_table_makes)
    skip "the test of the generated Kafka messages: it needs \`rustup component add rustfmt\`"
  fi
  if ! has make || ! has c++; then
    PACKAGES=("${WITHOUT_LIBRDKAFKA[@]}")
    skip "the Rust tests with librdkafka: they need make and c++"
  fi
  if ! has python3; then
    tools=
    skip "the Python clients: they need python3, 3.11 or later, with venv and pip"
  elif ! has ip && unshare --net true 2>/dev/null; then
    # conftest.py sets up a network of its own whenever it may.
    tools=
    skip "the Python clients: as root they need ip, of iproute2"
  fi
  build "$tools" linted test "${PACKAGES[@]}" --tests --no-run --quiet
  rust_with_one_seed
  test_files=(tests/compat/test_python_clients.py)
  [ -z "$tools" ] || clients
}

scripts/test-tools.sh "$WORK" "check:$what"
trap report EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
case "$what" in
  all)
    in_spare_time "building the last release" scripts/test-tools.sh "$WORK" release
    build "lint clients" compile_everything; start_simulation; lint; rust; clients "$@"; finish_simulation
    ;;
  quick) quick ;;
  lint) scripts/test-tools.sh "$WORK" lint; lint ;;
  rust)
    if [ $# = 0 ]; then
      build "" compile_everything; start_simulation; rust; documentation; finish_spare; finish_simulation
    else
      rust_target "$@"
    fi
    ;;
  clients) build_for_clients "$@"; clients "$@" ;;
esac
