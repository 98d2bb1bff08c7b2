#!/usr/bin/env bash
# Checks millrace-client as applications get it. `--help` says which checks there are.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/test/check-client.sh macos | portable | package [CARGO ARGUMENTS…]

  macos      type-checks the features without C code for macOS; rustup installs that target
  portable   runs the client's tests on the backend that other systems than Linux get
  package    packages the client and the crates that it needs, and builds the packages unless
             --no-verify follows. Nothing is published
HELP
}
cd "$(dirname "$0")/../.."
case "${1:-}" in
  macos)
    rustup target list --installed | grep -x aarch64-apple-darwin >/dev/null || rustup target add aarch64-apple-darwin
    cargo clippy --quiet -p millrace-client --features tokio,gssapi,gzip,snappy --target aarch64-apple-darwin -- -D warnings
    ;;
  portable)
    cargo build --quiet --bin millrace
    MILLRACE_CLIENT_PORTABLE=1 cargo test --quiet -p millrace-client --features tokio,tls,scram,gzip,snappy,lz4,zstd
    ;;
  package)
    crates=(certificates client derive gssapi layout records ring scram wire)
    cargo package --quiet --allow-dirty --all-features "${crates[@]/#/--package=millrace-}" "${@:2}"
    ;;
  help | -h | --help) usage ;;
  *) usage >&2; exit 2 ;;
esac
