#!/usr/bin/env bash
# Installs the broker in the two ways that users do, outside this checkout, and has each program take
# and return records. That of `cargo install` also does so as a cluster of three nodes.
set -euo pipefail
if [ "${1:-}" = -h ] || [ "${1:-}" = --help ]; then
  cat <<'HELP'
usage: scripts/release/check-install.sh [ARGUMENTS OF CARGO INSTALL…]

Runs `cargo install --git --locked` on the last commit of this checkout, without a protobuf compiler
and without the checkout's configuration of cargo, and runs that program as one node and as three.
Then makes a Debian package of it and unpacks it. Both go into a temporary folder; the host is not
changed. --debug builds faster. CLUSTER_PORT chooses the cluster's ports (scripts/cluster-local.sh).
Last, builds a project that depends on millrace-client by git, without a C compiler for libraries.
Needs Rust, a C compiler and dpkg-deb.
HELP
  exit
fi
checkout=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
cluster() { # COMMAND OF cluster-local.sh…
  CLUSTER_DIR="$work/cluster" CLUSTER_BIN="$work/installed/bin/millrace" "$checkout/scripts/cluster-local.sh" "$@"
}
clean_up() {
  cluster down || true
  rm -rf "$work"
}
trap clean_up EXIT
cd "$work"

fail() {
  echo "check-install.sh: $1" >&2
  exit 1
}

# Each partition has three replicas, so the records outlive any one node.
cluster_takes_and_returns_records() { # PROGRAM
  local program=$1 ready server node
  ready=$(cluster up 3 --cores 1 --memory 256MiB --admin-listen 127.0.0.1:0) || fail "the cluster did not start"
  server=(--bootstrap "${ready#bootstrap: }")
  seq 10000 >written
  "$program" topic create lines --partitions 3 --replicas 3 "${server[@]}"
  sed 's/.*/&:&/' written | "$program" produce lines --key-separator : "${server[@]}"
  for node in 1 2 3; do
    "$program" cluster wait "${server[@]}"
    cluster kill "$node"
    "$program" consume lines --format '%v\n' "${server[@]}" | sort -n >returned
    cmp written returned || fail "without node $node, the cluster returned other records than it took"
    cluster start "$node"
  done
  cluster down
  echo "check-install.sh: three nodes took 10,000 records, and returned them with each node killed in turn"
}

# A build script that asks for protoc fails, also where one is installed.
PROTOC=/bin/false cargo install --git "file://$checkout" --locked --root installed "$@" millrace
"$checkout/scripts/release/check-program.sh" installed/bin/millrace
cluster_takes_and_returns_records installed/bin/millrace

"$checkout/scripts/release/package-deb.sh" "$work" "$work/installed/bin/millrace"
dpkg-deb --extract millrace_*.deb package
"$checkout/scripts/release/check-program.sh" package/usr/bin/millrace --config package/etc/millrace/millrace.toml

mkdir -p user/src
cp "$checkout/examples/src/bin/hello.rs" user/src/main.rs
cat >user/Cargo.toml <<MANIFEST
[package]
name = "user"
edition = "2024"

[dependencies]
millrace-client = { git = "file://$checkout" }
rkyv = "0.8"
MANIFEST
CC=false cargo build --quiet --manifest-path user/Cargo.toml || fail "millrace-client does not build as a git dependency"
echo "check-install.sh: millrace-client builds as a git dependency"
