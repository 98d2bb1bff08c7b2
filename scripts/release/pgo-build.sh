#!/usr/bin/env bash
# Builds the broker with profile-guided and link-time optimisation, as scripts/release.sh ships it.
set -euo pipefail
if [ $# -gt 0 ]; then
  cat <<'HELP'
usage: scripts/release/pgo-build.sh

Compiles the broker, and runs bench/workloads/training.toml with one shard, with four, and on three
nodes. Then compiles it again as a whole, optimised by what it did. That takes 35 minutes on two
cores. Prints the path of the program; millrace-bench is beside it.

Needs make and c++, and the Rust component llvm-tools, which it installs with rustup.
HELP
  exit
fi
cd "$(dirname "$0")/../.."
TARGET=$(realpath -m "${CARGO_TARGET_DIR:-target}")
DIR="$TARGET/pgo"
HOST=$(rustc -vV | sed -n 's/^host: //p')
PROFDATA="$(rustc --print sysroot)/lib/rustlib/$HOST/bin/llvm-profdata"
[ -x "$PROFDATA" ] || rustup component add llvm-tools >&2

build() { # RUSTFLAGS
  # With --target they do not count for build scripts and procedural macros.
  RUSTFLAGS="$1" CARGO_TARGET_DIR="$DIR/target" cargo build --profile shipped --locked --target "$HOST" --bin millrace >&2
}

# A run that is invalid because the load came late is as good for a profile, but one that failed is not.
train() { # OPTIONS OF COMPARE…
  "$DIR/millrace-bench" compare --millrace "$DIR/target/$HOST/shipped/millrace" --dir "$DIR/training" \
    --file bench/workloads/training.toml --no-kafka --cold --brief-floor --memory 256MiB \
    --rounds 1 --warm-up 0 --seconds 3 --variant Millrace "$@" >&2
  if compgen -G "$DIR/training/runs/*.failed" >/dev/null; then
    echo "pgo-build.sh: a training run has failed; its line above says why" >&2
    exit 1
  fi
}

rm -rf "$DIR" && mkdir -p "$DIR"
cargo build --release --locked -p millrace-bench --features rdkafka >&2
cp "$TARGET/release/millrace-bench" "$DIR"
build "-Cprofile-generate=$DIR/profiles"

MILLRACE_CORES=1 train --variant "Millrace, memory"
MILLRACE_CORES=4 train
MILLRACE_CORES=1 train --nodes 3 --only lone --only end-to-end --only full-16k --only full-128k

"$PROFDATA" merge -o "$DIR/profile" "$DIR/profiles"
CARGO_PROFILE_SHIPPED_LTO=fat build "-Cprofile-use=$DIR/profile"
mv "$DIR/target/$HOST/shipped/millrace" "$DIR/millrace"
rm -rf "$DIR/target" "$DIR/profiles" "$DIR/training"
echo "$DIR/millrace"
