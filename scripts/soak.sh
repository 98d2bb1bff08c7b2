#!/usr/bin/env bash
# Tests that are too long for CI. `--help` says which there are.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/soak.sh [MINUTES]
       scripts/soak.sh arm64 | client | model | nodes | stutters
       scripts/soak.sh abuse | seeds | days [MINUTES]
       scripts/soak.sh programs [ROUNDS [PYTEST ARGUMENTS…]]
       scripts/soak.sh containers [PYTEST ARGUMENTS…]

The first form runs all parts, and one round of `programs`. Each part also runs alone:

  arm64      builds the broker for arm64, and runs the main job with it under qemu-user. It also checks
             the memory orderings of the shared ring with loom
  client     builds the client's packages, and tests its POSIX backend
  model      checks the models of replication with large bounds
  nodes      simulates 100 nodes through a start, the loss of a rack and a rolling restart, and runs 50 real ones
  stutters   simulates a disk that stutters for an hour
  containers runs the image with Podman, and installs the Helm chart in a real API server of Kubernetes.
             It also checks the workflow for GitHub. It needs root, apt-get, micromamba, Go and Maven
  abuse      tests/abuse.py: malformed, oversized and abandoned requests to a broker of its own on
             loopback, beside a producer and a consumer. It takes 10 minutes unless stated
  seeds      looks for seeds that fail in the engine's crash tests and in the simulations. It
             begins rounds for 60 minutes unless stated, and runs at least one. A failure names its seed
  days       does the same for the simulated days alone, which mix all features. `seeds` includes them

`programs` runs the client tests that have the marker `soak`:
  - Streams, Connect, Flink and other programs on one node and three, while brokers and programs are
    killed and partitions move
  - Streams and a plain group that move from three nodes of Apache Kafka with a mirror, while leaders
    are killed on both sides
  - Streams across a restore from the object store, and a restore of more offsets than its report lists
  - moves from Kafka 2.8 and 3.9, which come from Maven Central: `programs 1 -k old_kafka` runs only those
  - the test suites of Kafka, franz-go and kafka-python, and a schema registry, Apicurio
  - Confluent's serializers for Go, and writers to the schema registry while its leader is killed
  - the tests of the object store against SeaweedFS, a real S3 server, which needs micromamba
  - mirrors that log in by Kerberos, to Apache Kafka and beyond their tickets' lifetime
  - an application in a streams group, also while it changes from and to the classic protocol
  - the tests of the benchmark harness
  - very large requests, random requests and long waits
  - real processes under faults that CI has in the simulation
ROUNDS, 5 unless stated, is the number of times each fault comes, and scales the input.
HELP
}
cd "$(dirname "$0")/.."
if [[ ${1:-} =~ ^(help|-h|--help)$ ]]; then
  usage
  exit
fi
if [ "${1:-}" = programs ] && [[ ${2:-5} =~ ^[1-9][0-9]*$ ]]; then
  export MILLRACE_TEST_SOAK=${2:-5}
  tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/test-tools")
  scripts/test-tools.sh "$tools" s3
  export MILLRACE_TEST_WEED=$tools/seaweedfs/bin/weed
  exec scripts/test.sh clients -m soak "${@:3}"
fi
if [ "${1:-}" = containers ]; then
  tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/test-tools")
  scripts/test-tools.sh "$tools" containers
  "$tools/actionlint/bin/actionlint"
  export MILLRACE_TEST_CONTAINERS=$tools
  exec scripts/test.sh clients -m containers "${@:2}"
fi

abuse() { # MINUTES
  local target=${CARGO_TARGET_DIR:-target}
  scripts/test-tools.sh "$target/test-tools" python
  cargo build --quiet --release --bin millrace
  "$target/test-tools/venv/bin/python" tests/abuse.py --binary "$target/release/millrace" --minutes "$1"
}

arm64() {
  local target
  target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
  scripts/test-tools.sh "$target/test-tools" arm64
  RUSTFLAGS='--cfg millrace_loom' cargo test --quiet -p millrace-ring --lib --target-dir "$target/loom" orderings
  CARGO_PROFILE_DEV_DEBUG=none CARGO_INCREMENTAL=0 CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
    cargo build --quiet --target aarch64-unknown-linux-gnu --bin millrace
  MILLRACE_TEST_ARM64=$target/aarch64-unknown-linux-gnu/debug/millrace scripts/test.sh clients tests/clients/applications/test_main_job.py -k arm64
}

nodes() {
  MILLRACE_NODES=100 cargo test --quiet --release -p millrace-simulation many_nodes
  cargo build --quiet --release --bin millrace
  MILLRACE_NODES=50 MILLRACE_TEST_SOAK=1 MILLRACE_TEST_BINARY=$(realpath "${CARGO_TARGET_DIR:-target}/release/millrace") \
    scripts/test.sh clients tests/clients/cluster/test_many_nodes.py
}

seeds() { # MINUTES
  local until from
  # More of the first seeds than CI runs.
  MILLRACE_SEEDS=60 cargo test --quiet --release -p millrace-simulation
  # Other seeds in each run.
  from=$(date +%s)
  until=$((SECONDS + $1 * 60))
  while true; do
    echo "soak.sh: seeds from $from" >&2
    export MILLRACE_SEEDS_FROM=$from
    cargo run --quiet -p millrace-sim -- --seeds 5000 --from "$from"
    cargo test --quiet -p millrace-engine --test it
    MILLRACE_SEEDS=60 cargo test --quiet --release -p millrace-simulation
    MILLRACE_TEST_GROUP_SEEDS=2000 cargo test --quiet -p millrace-cluster --test it histories
    cargo build --quiet --bin millrace
    MILLRACE_SEEDS=5000 cargo test --quiet -p millrace-client --test it -- seeded scripted
    [ "$SECONDS" -lt "$until" ] || break
    from=$((from + 10000))
  done
}

days() { # MINUTES
  local from until=$((SECONDS + $1 * 60))
  from=$(date +%s)
  while true; do
    echo "soak.sh: days from $from" >&2
    MILLRACE_SEEDS_FROM=$from MILLRACE_SEEDS=60 cargo test --quiet --release -p millrace-simulation days::
    [ "$SECONDS" -lt "$until" ] || break
    from=$((from + 10000))
  done
}

if [[ $* =~ ^[0-9]*$ ]]; then
  for part in arm64 client model nodes stutters containers abuse; do
    scripts/soak.sh "$part"
  done
  scripts/soak.sh programs 1
  seeds "${1:-60}"
elif [[ $* =~ ^abuse( [1-9][0-9]*)?$ ]]; then
  abuse "${2:-10}"
elif [[ $* =~ ^seeds( [0-9]+)?$ ]]; then
  seeds "${2:-60}"
elif [[ $* =~ ^days( [0-9]+)?$ ]]; then
  days "${2:-60}"
else
  case "$*" in
    arm64) arm64 ;;
    client) scripts/test/check-client.sh package; scripts/test/check-client.sh portable ;;
    model) scripts/test-tools.sh "${CARGO_TARGET_DIR:-target}/test-tools" model; scripts/test/check-model.sh large ;;
    nodes) nodes ;;
    stutters) MILLRACE_STUTTER_SECONDS=3600 cargo test --quiet --release -p millrace-simulation stutters_for_long ;;
    *) usage >&2; exit 2 ;;
  esac
fi
