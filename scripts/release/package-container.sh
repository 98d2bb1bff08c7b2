#!/usr/bin/env bash
# Adds the image and the Helm chart to the files of a release.
set -euo pipefail
if [[ ${1:-} =~ ^(help$|-) ]] || [ $# -gt 1 ]; then
  cat <<'HELP'
usage: scripts/release/package-container.sh [FOLDER]

Takes the program from the archive that scripts/release.sh has written into FOLDER, by default
target/dist. Adds these files, and their checksums. Nothing is published. Needs podman and helm.

  millrace-VERSION-image-MACHINE.tar.gz   the image, for `podman load` or `docker load`
  millrace-VERSION.tgz                    the chart
HELP
  [[ ${1:-} =~ ^(help|-h|--help)$ ]] || exit 2
  exit
fi
checkout=$(cd "$(dirname "$0")/../.." && pwd)
to=$(realpath "${1:-$(cd "$checkout" && realpath -m "${CARGO_TARGET_DIR:-target}/dist")}")
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$checkout/Cargo.toml")
archive=millrace-$version-linux-$(uname -m)
image=millrace:$version
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

mkdir -p "$context/target/release" "$context/scripts"
cp -r "$checkout/scripts/container" "$context/scripts"
tar --extract --file "$to/$archive.tar.gz" --directory "$context/target/release" --strip-components 2 "$archive/bin/millrace"
podman build --target given --tag "$image" --file "$context/scripts/container/Containerfile" "$context"
podman run --rm --interactive --network none "$image" bash -s millrace <"$checkout/scripts/release/check-program.sh"
podman save "$image" | gzip >"$to/millrace-$version-image-$(uname -m).tar.gz"
helm package --version "$version" --app-version "$version" --destination "$to" "$checkout/scripts/container/chart"
(cd "$to" && sha256sum millrace* >SHA256SUMS)
