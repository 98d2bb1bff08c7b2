#!/usr/bin/env bash
# Builds the broker of the commit in tests/upgrades/upgrade-from, if the history has it. Cargo
# reuses the dependencies of this checkout's debug build, so scripts/test.sh passes that build's
# arguments.
#
# usage: scripts/test/build-last-release.sh PROGRAM_TO_MAKE CARGO_ARGUMENTS…
set -euo pipefail
program=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
commit=$(cat tests/upgrades/upgrade-from)
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  echo "build-last-release.sh: commit $commit is not here; tests of upgrades need a clone with its history" >&2
  exit 0
fi
folder=$program.build
rm -rf "$folder"
trap 'rm -rf "$folder"' EXIT
mkdir -p "$folder/sources"
git archive "$commit" | tar -x --touch -C "$folder/sources"

# Cargo names a crate's output by its version and its path in the workspace, which both checkouts may
# have in common. So that neither takes the other's, the release's patched dependencies get a path
# outside its workspace, and its members a wrapper, `env`, which also counts for the name.
ln -s sources "$folder/patched"
{
  git show "$commit:Cargo.toml" | awk '
    /^\[/ { section = $0 }
    section ~ /^\[patch/ { sub(/path = "/, "&../patched/") }
    section !~ /^\[profile\.dev/'
  # This checkout's profile. The release's own crates run for seconds only, and are not optimised.
  awk '/^\[/ { section = $0 } section ~ /^\[profile\.dev/ && !/^millrace/' Cargo.toml
} >"$folder/sources/Cargo.toml"

# Only the finished program goes to the target folder, where it replaces none of ours.
RUSTC_WORKSPACE_WRAPPER="env" CARGO_INCREMENTAL=0 CARGO_BUILD_BUILD_DIR=$target \
  cargo build --quiet --locked --manifest-path "$folder/sources/Cargo.toml" --target-dir "$folder/target" "${@:2}"
mv "$folder/target/debug/millrace" "$program"
