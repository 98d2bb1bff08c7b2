#!/usr/bin/env bash
# Checks that a program starts as a broker, takes and returns records, and stops.
set -euo pipefail
if [[ ${1:-help} =~ ^(help$|-) ]]; then
  cat <<'HELP'
usage: scripts/release/check-program.sh PROGRAM [ARGUMENTS OF SERVE…]

Starts PROGRAM as a broker on free loopback ports, with its data in a temporary folder. Writes
10,000 records, reads them back, and stops the broker. Ignores profiles and MILLRACE_… variables.
HELP
  [[ ${1:-} =~ ^(help|-h|--help)$ ]] || exit 2
  exit
fi
program=$1
work=$(mktemp -d)
broker=
clean_up() {
  if [ -n "$broker" ]; then
    kill -9 "$broker" 2>/dev/null || true
    wait "$broker" 2>/dev/null || true
  fi
  rm -rf "$work"
}
trap clean_up EXIT
unset "${!MILLRACE_@}"
export XDG_CONFIG_HOME=$work

fail() {
  echo "check-program.sh: $program: $1" >&2
  exit 1
}

mkfifo "$work/out"
"$program" serve "${@:2}" --data-dir "$work/data" --kafka-listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 \
  --cores 1 >"$work/out" 2>"$work/log" &
broker=$!
exec 3<"$work/out"
read -r -t 120 ready <&3 || fail "the broker did not start: $(cat "$work/log")"
[[ $ready =~ 127\.0\.0\.1:[0-9]+ ]] || fail "no address in: $ready"
server=(--bootstrap "${BASH_REMATCH[0]}")
seq 10000 >"$work/written"
"$program" topic create lines --partitions 1 "${server[@]}" >/dev/null
"$program" produce lines "${server[@]}" <"$work/written"
"$program" consume lines "${server[@]}" >"$work/returned"
cmp "$work/written" "$work/returned" || fail "the broker returned other records than it took"
kill "$broker"
status=0
wait "$broker" || status=$?
broker=
[ "$status" = 0 ] || fail "the broker stopped with exit code $status: $(cat "$work/log")"
echo "check-program.sh: $program: the broker took and returned 10,000 records"
