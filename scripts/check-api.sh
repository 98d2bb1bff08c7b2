#!/usr/bin/env bash
# Checks that Rust programs written for the last release still compile.
set -euo pipefail
if [[ ${1:-} =~ ^(help|-) && $* != --freeze ]]; then
  cat <<'HELP'
usage: scripts/check-api.sh [CRATE…]
       scripts/check-api.sh --freeze

Compares the public items of library crates, with all their features, against the commit in
tests/compat/upgrade-from. Without arguments it checks every library crate of that commit. The exit
code is 1 if an item was removed or changed. cargo-semver-checks is compiled into target/test-tools
if it is missing, which takes some minutes.

--freeze writes tests/released/paths.rs instead, which imports every public path of that commit.
HELP
  [[ $1 =~ ^(help|-h|--help)$ ]] || exit 2
  exit
fi
cd "$(dirname "$0")/.."
TOOLS=$(realpath -m "${CARGO_TARGET_DIR:-target}/test-tools")
WORK="$TOOLS/api"
release=$(cat tests/compat/upgrade-from)
if ! git cat-file -e "$release^{commit}" 2>/dev/null; then
  echo "check-api.sh: commit $release is not in this clone; run git fetch --unshallow" >&2
  exit 1
fi

# Both versions are built in one folder, so that they share their compiled dependencies. Files get
# the current time, or else cargo would take one version for the other.
unpack() { # < ARCHIVE
  rm -rf "$WORK/sources"
  mkdir -p "$WORK/sources"
  tar -x --touch -C "$WORK/sources"
}

# Prints the crates that a crate re-exports.
parts_of() { # CRATE
  case "$1" in
    millrace) echo millrace-broker millrace-cli millrace-monitoring "$(parts_of millrace-cli)" ;;
    millrace-cli) echo millrace-cli-common millrace-cli-records ;;
  esac
}

# Prints a crate's description with the items of its parts, because cargo-semver-checks reads no other crate.
with_parts() { # FOLDER OF THE JSON FILES, CRATE
  local files=("$1/${2//-/_}.json") part
  for part in $(parts_of "$2"); do
    [ ! -e "$1/${part//-/_}.json" ] || files+=("$1/${part//-/_}.json")
  done
  scripts/public-api.py inline "${files[@]}"
}

# cargo-semver-checks can run rustdoc itself, but then ignores Cargo.lock and the [patch] that builds
# the raft crate without protoc. Stable rustdoc writes JSON only with RUSTC_BOOTSTRAP.
describe() { # FOLDER FOR THE JSON FILES
  local described=("${crates[@]}") part
  if [[ " ${crates[*]} " =~ \ millrace(-cli)?\  ]]; then
    for part in $(parts_of millrace); do
      if grep -qx "name = \"$part\"" "$WORK/sources/Cargo.lock"; then described+=("$part"); fi
    done
  fi
  rm -rf "$1" "$WORK/target/doc"
  RUSTC_BOOTSTRAP=1 CARGO_PROFILE_DEV_OPT_LEVEL=0 \
    RUSTDOCFLAGS="-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow" \
    cargo doc --quiet --locked --lib --no-deps --all-features --manifest-path "$WORK/sources/Cargo.toml" \
    --target-dir "$WORK/target" "${described[@]/#/--package=}"
  mv "$WORK/target/doc" "$1"
}

git archive "$release" | unpack
crates=("$@")
if [[ $* =~ ^(--freeze)?$ ]]; then
  libraries=$(cargo metadata --no-deps --format-version 1 --manifest-path "$WORK/sources/Cargo.toml" | python3 -c '
import json, sys
packages = json.load(sys.stdin)["packages"]
print(*(p["name"] for p in packages if any("lib" in target["kind"] for target in p["targets"])))')
  read -r -a crates <<<"$libraries"
fi
describe "$WORK/released"
if [ "$*" = --freeze ]; then
  # These crates are parts of tests.
  rm -f "$WORK"/released/millrace_{fuzz,sim}.json
  scripts/public-api.py test "$WORK"/released/*.json >tests/released/paths.rs
  exit
fi
scripts/test-tools.sh "$TOOLS" api
git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | unpack
describe "$WORK/current"

# Whether a report's only findings are type parameters on methods that had none. No caller can have named
# those, and `arguments.rs` of the client says why they are inferred.
is_harmless() { # REPORT
  [ "$(grep '^--- failure' <<<"$1" | cut -d ' ' -f 3)" = method_requires_different_generic_type_params: ] &&
    ! grep -q ' generic types instead of [1-9]' <<<"$1"
}

broken=()
for crate in "${crates[@]}"; do
  echo "check-api.sh: $crate" >&2
  with_parts "$WORK/released" "$crate" >"$WORK/released.json"
  with_parts "$WORK/current" "$crate" >"$WORK/current.json"
  # `minor` allows additions only, whatever the version numbers say.
  report=$("$TOOLS/semver-checks/bin/cargo-semver-checks" semver-checks --release-type minor --color never \
    --baseline-rustdoc "$WORK/released.json" --current-rustdoc "$WORK/current.json") ||
    is_harmless "$report" || broken+=("$crate")
  [ -z "$report" ] || echo "$report"
done
if [ ${#broken[@]} != 0 ]; then
  echo "check-api.sh: not compatible with ${release:0:8}: ${broken[*]}" >&2
  exit 1
fi
echo "check-api.sh: compatible with ${release:0:8}: ${crates[*]}"
