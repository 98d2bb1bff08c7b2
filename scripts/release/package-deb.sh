#!/usr/bin/env bash
# Makes a Debian package of the broker: program, services, manual pages, completions and settings.
set -euo pipefail
if [ "${1:-}" = -h ] || [ "${1:-}" = --help ] || [ $# -gt 2 ]; then
  cat <<'HELP'
usage: scripts/release/package-deb.sh [FOLDER [PROGRAM]]

Writes millrace_VERSION_ARCHITECTURE.deb into FOLDER, by default target/. Without PROGRAM it builds
target/shipped/millrace first. millrace-bench goes along if it is in the folder of PROGRAM. Needs
dpkg-deb, which the Debian package dpkg has, and Cargo and Python for the libraries' licences.
HELP
  exit
fi
cd "$(dirname "$0")/../.."
to="${1:-target}" program="${2:-}"
if [ -z "$program" ]; then
  cargo build --profile shipped --locked --bin millrace
  program=${CARGO_TARGET_DIR:-target}/shipped/millrace
fi
version=$("$program" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

install -D -m 755 "$program" "$work/usr/bin/millrace"
bench="$(dirname "$program")/millrace-bench"
if [ -x "$bench" ] && [ "$("$bench" --version)" = "millrace-bench $version" ]; then
  install -m 755 "$bench" "$work/usr/bin"
else
  echo "package-deb.sh: the package lacks millrace-bench, because $bench is missing or not of version $version" >&2
fi
strip --strip-debug "$work"/usr/bin/*
install -d "$work/lib/systemd/system" "$work/etc/millrace" "$work/DEBIAN"
for unit in scripts/deploy/millrace.service scripts/deploy/millrace-tune.service; do
  sed -e '/^# /d' -e 's,/usr/local/bin/,/usr/bin/,' "$unit" >"$work/lib/systemd/system/${unit##*/}"
done
"$program" settings --toml | sed 's,^#data\.dir = .*,data.dir = "/var/lib/millrace",' \
  >"$work/etc/millrace/millrace.toml"
"$program" man-pages "$work/usr/share/man/man1" >/dev/null
gzip -9 -n "$work"/usr/share/man/man1/*
install -d "$work/usr/share/bash-completion/completions" "$work/usr/share/zsh/vendor-completions"
"$program" completions bash >"$work/usr/share/bash-completion/completions/millrace"
"$program" completions zsh >"$work/usr/share/zsh/vendor-completions/_millrace"
install -D -m 644 LICENSE "$work/usr/share/doc/millrace/copyright"
scripts/release/licence-notices.py | gzip -9 -n >"$work/usr/share/doc/millrace/third-party-notices.gz"

cat >"$work/DEBIAN/control" <<CONTROL
Package: millrace
Version: $version
Architecture: $architecture
Maintainer: The Millrace authors <millrace@localhost>
Depends: libc6, libgcc-s1, ca-certificates
Recommends: libgssapi-krb5-2
Section: net
Priority: optional
Description: distributed message queue that speaks the Kafka protocol
 Topics, partitions and consumer groups on append-only logs, with durable acknowledgements.
 Each CPU core owns a share of the partitions.
CONTROL
echo /etc/millrace/millrace.toml >"$work/DEBIAN/conffiles"
cat >"$work/DEBIAN/postinst" <<'POSTINST'
#!/bin/sh
set -e
if ! getent passwd millrace >/dev/null; then
  useradd --system --shell /usr/sbin/nologin --home-dir /var/lib/millrace millrace
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
POSTINST
chmod 755 "$work/DEBIAN/postinst"
mkdir -p "$to"
dpkg-deb --root-owner-group -Zgzip --build "$work" "$to/millrace_${version}_$architecture.deb"
