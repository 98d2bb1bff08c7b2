#!/usr/bin/env bash
# Checks the models in cluster/model with Spin. `--help` says how far.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/test/check-model.sh [large]
       scripts/test/check-model.sh REPLICAS MIN_ISR EPOCHS RECORDS PROPOSALS FAULTS TAILS [BUG]
       scripts/test/check-model.sh disks EPOCHS RECORDS CRASHES BAD_DISKS [BUG]
       scripts/test/check-model.sh promises VERSIONS [BUG]

Searches all states of the models of commit.quorum=majority, bad disks and promises within small bounds, and
checks that each planted bug is found. `large` adds larger bounds, which take minutes and up to 4 GB
of memory. The other forms run one search; the files in cluster/model explain the parameters.

A search that ends at a limit of depth or memory is a failure. Spin and gcc must be installed.
HELP
}
# The columns are those of the forms that run one search.
SMALL=(
  "3 2 3 1 1 1 1"
  "3 2 4 2 0 0 1"
  "5 2 2 1 1 0 0"
  "disks 3 2 3 2"
  "promises 3"
)
LARGE=(
  "3 2 2 2 1 1 1"
  "3 2 3 2 1 1 0"
  "3 2 4 2 0 1 1"
  "3 2 2 1 2 2 1"
  "3 1 2 1 2 2 1"
  "4 2 2 1 1 2 1"
  "5 2 2 1 1 1 0"
  "5 3 2 1 1 1 0"
  "5 3 2 1 0 2 1"
  "5 2 2 1 0 3 0"
  "5 2 3 1 0 1 0"
  "5 2 4 2 0 0 0"
  "5 2 1 1 2 1 0"
  "disks 4 2 3 2"
  "disks 3 2 4 3"
  "promises 4"
)
# Some search above includes the bounds of each, which shows that the bug is what fails.
BUGS=(
  "3 2 2 1 0 0 0 NO_COMPARISON"
  "5 2 2 1 0 0 0 ONE_TIP_LESS"
  "3 2 3 1 0 0 0 SKIP_AFTER_GAP"
  "3 2 4 2 0 0 0 EARLIER_EPOCH"
  "3 2 4 2 0 1 0 ALL_WITHOUT_ELR"
  "5 2 1 1 0 3 0 FENCED_NOT_IN_ELR"
  "3 2 1 1 1 0 0 UNCHECKED_SLACK"
  "5 2 1 1 2 0 0 IGNORE_JOINER"
  "3 2 1 1 1 0 0 IGNORE_PROPOSED_SLACK"
  "3 2 2 1 0 1 0 EMPTIED_IN_SAME_EPOCH"
  "disks 2 2 2 2 UNMARKED_PRESUMPTION"
  "disks 2 2 2 1 UNMARKED_TIMER"
  "disks 2 1 2 1 VOTE_OF_OUTSIDER"
  "disks 3 1 2 1 TRUST_AT_HIGH_WATERMARK"
  "promises 2 NO_HOLD"
  "promises 3 OLDER_VERSION"
  "promises 3 KEPT_AFTER_INSTALL"
  "promises 2 FORGOTTEN_AT_RESTART"
  "promises 2 COUNTED_FROM_RESPONSE"
  "promises 2 ONE_REPLICA"
)
MEMORY_MB=3500
DEPTH=10000

if [[ $* =~ ^(help|-h|--help)$ ]]; then
  usage
  exit
elif [ $# = 0 ]; then
  searches=("${SMALL[@]}" "${BUGS[@]}")
elif [ "$*" = large ]; then
  searches=("${SMALL[@]}" "${BUGS[@]}" "${LARGE[@]}")
elif [[ $* =~ ^([3-5]\ [1-5]\ [1-4]\ [0-3]\ [0-9]\ [0-9]\ [01]|disks\ [1-5]\ [0-3]\ [0-9]\ [0-3]|promises\ [2-5])(\ [A-Z_]+)?$ ]]; then
  searches=("$*")
else
  usage >&2
  exit 2
fi
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cp "$(dirname "$0")/../../cluster/model/"*.pml "$folder"
cd "$folder"

# Succeeds if the search is complete and finds nothing, or, with a bug, if an assertion fails.
search() { # The arguments of a form that runs one search.
  local bug flags=(-O1) states what model
  if [ "$1" = disks ]; then
    bug=${6:-} what="epochs $2, records $3, crashes $4, bad disks $5"
    model=(-DEPOCHS="$2" -DRECORDS="$3" -DCRASHES="$4" -DBAD_DISKS="$5" -a bad_disks.pml)
  elif [ "$1" = promises ]; then
    bug=${3:-} what="promises, versions $2"
    model=(-DVERSIONS="$2" -a promises.pml)
  else
    bug=${8:-} what="$1 replicas, min.insync $2, epochs $3, records $4, proposals $5, faults $6, tails $7"
    model=(-DN="$1" -DMIN_ISR="$2" -DEPOCHS="$3" -DRECORDS="$4" -DPROPOSALS="$5" -DFAULTS="$6" -DTAILS="$7"
      -a majority.pml)
  fi
  # A bug is found in less time than optimising takes.
  [ -z "$bug" ] || flags=(-O0 -DNOBOUNDCHECK)
  if {
    spin -DBUG="${bug:-0}" "${model[@]}" &&
      gcc "${flags[@]}" -w -DSAFETY -DNOREDUCE -DNOCOMP -DMEMLIM="$MEMORY_MB" -o pan pan.c &&
      ./pan -n -m"$DEPTH" -w22
  } >log 2>&1; then
    if [ -n "$bug" ]; then
      if grep -q 'assertion violated' log; then
        echo "check-model.sh: $bug is found"
        return
      fi
    elif grep -q 'errors: 0$' log && ! grep -qE 'not completed|too small|MEMLIM|out of memory' log; then
      states=$(awk '/states, stored/ { print $1 }' log)
      echo "check-model.sh: $what: all $states states are safe"
      return
    fi
  fi
  cat log >&2
  echo "check-model.sh: FAILED $what${bug:+: $bug is not found}" >&2
  return 1
}

status=0
for parameters in "${searches[@]}"; do
  read -ra words <<<"$parameters"
  search "${words[@]}" || status=1
done
exit "$status"
