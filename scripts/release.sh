#!/usr/bin/env bash
# Makes the files of a release, and checks each outside this checkout.
set -euo pipefail
usage() {
  cat <<'HELP'
usage: scripts/release.sh [--program FILE] [--to FOLDER]

Builds the broker with scripts/release/pgo-build.sh, runs the client tests against it, and writes these
files into FOLDER, by default target/dist. That takes one to two hours on two cores.

  millrace-VERSION-linux-MACHINE.tar.gz   the programs, manual pages and completions, for /usr/local
  millrace_VERSION_ARCHITECTURE.deb       the Debian package of scripts/release/package-deb.sh
  SHA256SUMS                              their checksums, for sha256sum --check

It first unpacks both in a temporary folder, and has each program take and return records. If that
fails, nothing is written. Nothing is installed or published. Needs dpkg-deb, strip, Cargo and
Python.

--program packages a program that is built already, without the client tests. millrace-bench goes
along if it is in the same folder. The version must be that of Cargo.toml. The programs need at
least the glibc of the host that built them.
HELP
}

fail() {
  echo "release.sh: $1" >&2
  exit 1
}

checkout=$(cd "$(dirname "$0")/.." && pwd)
target=$(cd "$checkout" && realpath -m "${CARGO_TARGET_DIR:-target}")
to=$target/dist
program=
while [ $# -gt 0 ]; do
  case $1:${2:+value} in
    --program:value) program=$(realpath -m "$2") ;;
    --to:value) to=$(realpath -m "$2") ;;
    help:* | -h:* | --help:*) usage && exit ;;
    *) usage >&2 && exit 2 ;;
  esac
  shift 2
done

check_version() { # PROGRAM
  local found
  found=$("$1" --version) || fail "cannot run $1"
  [ "$found" = "millrace $version" ] || fail "$1 is $found, but Cargo.toml has $version: build it from this checkout"
}

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$checkout/Cargo.toml")
grep -qxF "## ${version%.0}" "$checkout/CHANGELOG.md" || fail "CHANGELOG.md has no section \"## ${version%.0}\""
for tool in dpkg-deb strip python3 cargo; do
  command -v "$tool" >/dev/null || fail "$tool is missing: install Rust, and the packages dpkg, binutils and python3"
done
if [ -z "$program" ]; then
  program=$("$checkout/scripts/release/pgo-build.sh")
  MILLRACE_TEST_BINARY=$program "$checkout/scripts/test.sh" clients || fail "the client tests fail with $program"
fi
check_version "$program"

umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir files archive

"$checkout/scripts/release/package-deb.sh" "$work/files" "$program" >/dev/null
dpkg-deb --extract files/*.deb package

# The archive is the package's /usr, with services and settings for /usr/local as examples.
name=millrace-$version-linux-$(uname -m)
cp -a package/usr "$name"
install -m 644 -t "$name/share/doc/millrace" package/etc/millrace/millrace.toml \
  "$checkout/scripts/deploy/millrace.service" "$checkout/scripts/deploy/millrace-tune.service" \
  "$checkout/CHANGELOG.md"
tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --file "files/$name.tar.gz" "$name"
tar --extract --file "files/$name.tar.gz" --directory archive --strip-components 1

check_version package/usr/bin/millrace
"$checkout/scripts/release/check-program.sh" package/usr/bin/millrace --config package/etc/millrace/millrace.toml
check_version archive/bin/millrace
"$checkout/scripts/release/check-program.sh" archive/bin/millrace --config archive/share/doc/millrace/millrace.toml

(cd files && sha256sum millrace* >SHA256SUMS)
mkdir -p "$to"
cp files/* "$to"
(cd "$to" && sha256sum --check SHA256SUMS)
echo "release.sh: millrace $version is in $to"
