# shellcheck shell=bash
# Runs the steps of scripts/test.sh, which sources this file, and reports their results and CPU time.
# Each step leaves its output in a log in the folder $WORK.

# Lines in each list of the most expensive tests.
LISTED=15
# "CPU_SECONDS SECONDS NAME" for each client test of this run.
CLIENT_COSTS=$WORK/client-costs-$PART.txt

passed=0 failed=0 skipped=0 remarks=() costs=() rust_durations=() background_what='' background_pid=''
: >"$CLIENT_COSTS"

announce() { # WHAT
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

# `report` sets the exit code.
stop_if_failing_fast() {
  if "$FAIL_FAST" && [ "$failed" != 0 ]; then
    remarks+=("--fail-fast has left out the later steps")
    exit 0
  fi
}

log_of() { # WHAT
  echo "$WORK/${1//[^a-zA-Z]/-}.log"
}

# In a subshell, `time` counts no other step that ends meanwhile.
measured() ( # WHAT, COMMAND…
  TIMEFORMAT='%0U %0S %0R'
  { time "${@:2}" 2>&1; } 2>"$(log_of "$1").time"
)

note_cost() { # WHAT
  local user system elapsed
  read -r user system elapsed < <(tail -n 1 "$(log_of "$1").time")
  costs+=("$((user + system)) $elapsed $1")
  announce "$1: $((user + system)) CPU seconds"
}

# Runs a command in a subshell, and returns its exit code.
step() { # WHAT, COMMAND…
  local status=0
  announce "$1"
  measured "$@" | tee "$(log_of "$1")" || status=$?
  note_cost "$1"
  return "$status"
}

# A step after whose failure the script goes on, unless it fails fast. The results of cargo test and
# pytest are counted.
check() { # WHAT, COMMAND…
  local status=0
  step "$@" || status=$?
  count "$1" "$status"
}

# Starts a check beside the next steps. There is one at a time.
start_background() { # WHAT, COMMAND…
  announce "$1, in the background"
  # Job control gives it a process group, by which it can be stopped.
  set -m
  { measured "$@" || exit; } </dev/null >"$(log_of "$1")" &
  set +m
  background_what=$1 background_pid=$!
}

finish_background() {
  local status=0
  [ -n "$background_pid" ] || return 0
  wait "$background_pid" || status=$?
  background_pid=
  cat "$(log_of "$background_what")"
  note_cost "$background_what"
  count "$background_what" "$status"
}

# Prints "SECONDS NAME" for each Rust test program in a log. Stable Rust does not time single tests.
durations_in() { # LOG
  awk '
    /^ +Running unittests / { crate = $NF; sub(/.*\//, "", crate); sub(/-[0-9a-f]+\)$/, "", crate) }
    /^ +Running / { program = crate " " $(NF - 1) }
    /^test result: / && program { printf "%.1f %s (%d tests)\n", $NF, program, $4 + $6; program = "" }' "$1"
}

# Prints a command for each failed Rust test in a log. The one that cargo suggests has other features
# and flags, and would compile our crates again.
repetitions_in() { # LOG
  local variables="${CARGO_INCREMENTAL:+CARGO_INCREMENTAL=$CARGO_INCREMENTAL }${MILLRACE_SEED:+MILLRACE_SEED=$MILLRACE_SEED }"
  awk -v command="${variables}scripts/test.sh rust" '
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

# Prints the numbers of passed, failed and skipped tests in a log.
results_in() { # LOG
  awk '
    # A Rust test that cannot run says so, perhaps more than once, and passes.
    sub(/.*SKIPPED /, "") && sub(/: .*/, "") && !seen[$0]++ { unable += 1 }
    /^test result: / { passed -= unable < $4 ? unable : $4; skipped += unable; unable = 0 }
    /^test result: / || /^(=+ )?[0-9]+ [a-z][a-z0-9, ]* in [0-9.]+s/ {
      for (i = 1; i < NF; i++) {
        if ($(i + 1) ~ /^passed/) passed += $i
        if ($(i + 1) ~ /^(failed|error)/) failed += $i
        if ($(i + 1) ~ /^(skipped|ignored|xfailed)/) skipped += $i
      }
    }
    # A test program that dies prints no result.
    /^  process didn.t exit successfully/ { failed += 1 }
    END { print passed + 0, failed + 0, skipped + 0 }' "$1"
}

count() { # WHAT, EXIT CODE
  local log new_passed new_failed new_skipped
  log=$(log_of "$1")
  read -r new_passed new_failed new_skipped < <(results_in "$log")
  passed=$((passed + new_passed)) failed=$((failed + new_failed)) skipped=$((skipped + new_skipped))
  mapfile -t -O "${#remarks[@]}" remarks < <(
    grep -aoE '(SKIPPED .+: |^FAILED |^ERROR [^ {]*\.py|^test .* \.\.\. (FAILED|ignored)).*' "$log")
  mapfile -t -O "${#remarks[@]}" remarks < <(repetitions_in "$log")
  mapfile -t -O "${#rust_durations[@]}" rust_durations < <(durations_in "$log")
  if [ "$2" != 0 ] && [ "$new_failed" = 0 ]; then
    fail "$1: exit code $2"
  fi
  stop_if_failing_fast
}

# Prints the lines of the input that begin with the largest numbers.
largest() { # TITLE
  LC_ALL=C sort -rn | awk -v title="$1" -v most="$LISTED" 'NF && NR <= most { if (NR == 1) print title; print "  " $0 }'
}

# The last lines and the exit code, however the script ends.
report() { # EXIT CODE SO FAR
  [ "$1" = 0 ] || fail "the run ended early, with exit code $1"
  [ $((passed + failed + skipped)) != 0 ] || [ "$PART" = lint ] || fail "no test was selected"
  [ -z "$background_pid" ] || kill -- "-$background_pid" 2>/dev/null || true
  printf '%s\n' "${rust_durations[@]}" | largest "seconds of the slowest Rust test programs:"
  largest "CPU seconds and seconds of the most expensive client tests (all are in $CLIENT_COSTS):" <"$CLIENT_COSTS"
  echo "CPU seconds and seconds of each step:"
  printf '%s\n' "${costs[@]}" | awk -v elapsed="$SECONDS" '
    NF { total += $1; printf "%6d %6d  %s\n", $1, $2, substr($0, index($0, $3)) }
    END { printf "%6d %6d  in all\n", total, elapsed }'
  # Failures come last, where many skips cannot hide them.
  printf '%s\n' "${remarks[@]}" | awk '/^SKIPPED / && !seen[$0]++'
  printf '%s\n' "${remarks[@]}" | sed '/^SKIPPED /d; /^$/d'
  echo "$passed passed, $failed failed, $skipped skipped"
  if [ "$failed" != 0 ] || { [ "$skipped" != 0 ] && [ "${MILLRACE_TEST_NO_SKIPS:-}" = 1 ]; }; then
    exit 1
  fi
}
