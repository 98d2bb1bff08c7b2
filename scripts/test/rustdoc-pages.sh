#!/usr/bin/env bash
# As RUSTDOC of `cargo test --doc`, writes a crate's documentation instead of running its examples.
# Any warning is an error. rustdoc then reads the libraries that were built for the tests, whereas
# `cargo doc` would compile every dependency a second time.
set -euo pipefail
arguments=()
while [ $# -gt 0 ]; do
  case "$1" in
    --test) arguments+=(--deny warnings --out-dir "$MILLRACE_TEST_DOC_DIR") ;;
    --test-run-directory | --test-args) shift ;;
    *) arguments+=("$1") ;;
  esac
  shift
done
exec rustdoc "${arguments[@]}"
