#!/usr/bin/env bash
# Installs what scripts/test.sh needs into a folder, and for root by apt-get. What is there already
# stays. What this machine cannot have is left out, and its tests are skipped.
#
# usage: scripts/test-tools.sh FOLDER [lint] [python] [clients] [model] [s3] [containers] [arm64]
#        scripts/test-tools.sh FOLDER has:PROGRAM | check:PART_OF_TEST_SH
set -euo pipefail
WORK=$(realpath -m "$1")
shift
cd "$(dirname "$0")/.."
mkdir -p "$WORK"
CARGO_DENY=0.19.0
SEAWEEDFS=4.18
HELM=4.2.0
KUBERNETES=1.34.3
ETCD=3.4.16
COMPOSE=5.5.1
ACTIONLINT=1.7.12
# The plug-in with which kcat logs in by Kerberos.
SASL_GSSAPI=/usr/lib/$HOSTTYPE-linux-gnu/sasl2/libgssapiv2.so
# Programs and files that the part `clients` installs by apt-get.
FOR_CLIENTS=(kcat /usr/share/dictd/gcide.dict.dz curl jq faketime openssl /usr/sbin/ip /usr/sbin/nft chromium
  /usr/sbin/krb5kdc /usr/sbin/kadmin.local kinit "$SASL_GSSAPI")
FOR_CONTAINERS=(runc podman /usr/lib/podman/{netavark,aardvark-dns} catatonit iptables debootstrap /usr/sbin/ip)
# Debian's packages, where they are not named like the program.
declare -A PACKAGE_OF=(
  [/usr/share/dictd/gcide.dict.dz]=dict-gcide [/usr/sbin/ip]=iproute2 [/usr/sbin/nft]=nftables
  [cc]="gcc libc6-dev" [c++]=g++ [mvn]=maven
  [promtool]=prometheus [systemd-analyze]=systemd [dpkg-deb]=dpkg
  [/usr/lib/podman/netavark]=netavark [/usr/lib/podman/aardvark-dns]=aardvark-dns
  [aarch64-linux-gnu-gcc]=gcc-aarch64-linux-gnu [/usr/aarch64-linux-gnu/lib/libc.a]=libc6-dev-arm64-cross
  [qemu-aarch64]=qemu-user
  [/usr/sbin/krb5kdc]=krb5-kdc [/usr/sbin/kadmin.local]=krb5-admin-server [kinit]=krb5-user
  [$SASL_GSSAPI]=libsasl2-modules-gssapi-mit
)

# Whether the first number that a command prints is at least this one.
is_at_least() { # MAJOR VERSION, COMMAND…
  [[ $("${@:2}") =~ [0-9]+ ]] && [ "${BASH_REMATCH[0]}" -ge "$1" ]
}

# A program that is too old counts as missing.
has() { # PROGRAM OR FILE
  case "$1" in
    # rustup has programs of these names even without their components.
    cargo | clippy-driver | rustfmt) "$1" --version ;;
    # Debian packages ensurepip apart.
    python3) python3 -c 'import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 15))' ;;
    # It fails unless it is, or can fetch, the version that go.mod asks for.
    go) go list -C tests/clients/programs/go -m ;;
    java | javac) is_at_least 25 "$1" --version ;;
    keytool) type -P keytool && has java ;;
    node) is_at_least 26 node --version ;;
    openssl) is_at_least 3 openssl version ;;
    /*) [ -e "$1" ] ;;
    *) type -P "$1" ;;
  esac >/dev/null 2>&1
}

# Prints a line for each that is missing, with what to install.
missing() { # PROGRAMS OR FILES…
  local program
  for program in "$@"; do
    has "$program" || case "$program" in
      cargo | rustup) echo "  $program: install Rust from https://rustup.rs" ;;
      clippy-driver | rustfmt) echo "  $program: rustup component add ${program%-driver}" ;;
      python3) echo "  python3, 3.15 or later, with venv, pip and its headers: install it from https://www.python.org" ;;
      go) echo "  go, $(sed -n 's/^go //p' tests/clients/programs/go/go.mod) or later: install it from https://go.dev/dl" ;;
      javac) echo "  javac, 25 or later: install a JDK from https://adoptium.net" ;;
      node) echo "  node, 26 or later: install it from https://nodejs.org" ;;
      helm) echo "  helm: install it from https://helm.sh, or install micromamba, with which this script fetches it" ;;
      openssl) echo "  openssl, 3 or later: apt-get install openssl" ;;
      *) echo "  $program: apt-get install ${PACKAGE_OF[$program]:-$program}" ;;
    esac
  done | sort -u
}

can_install() {
  [ "$(id -u)" = 0 ] && has apt-get
}

# Names all that a part of test.sh lacks and this script cannot install. Fails if the part cannot run.
check() { # PART OF test.sh
  local needed=(cargo cc) optional=() lines
  # The build of librdkafka runs these.
  [ "$1" = lint ] || optional+=(make c++)
  case "$1" in
    clients) needed+=(python3) ;;
    rust) optional+=(rustfmt clippy-driver) ;;
    tests) optional+=(rustfmt python3) ;;
    *) optional+=(rustfmt clippy-driver python3) ;;
  esac
  if [[ $1 =~ all|checks|lint ]]; then
    optional+=(rustup node npm)
    can_install || optional+=(shellcheck spin)
  fi
  if [[ $1 =~ all|tests|clients ]]; then
    optional+=(mvn javac go node npm systemd-analyze dpkg-deb)
    can_install || optional+=("${FOR_CLIENTS[@]}" promtool)
    has micromamba || optional+=(helm)
  fi
  lines=$(missing "${optional[@]}")
  [ -z "$lines" ] || printf 'test-tools.sh: some tests are skipped without these:\n%s\n' "$lines" >&2
  lines=$(missing "${needed[@]}")
  [ -z "$lines" ] || { printf 'test-tools.sh: install these first:\n%s\n' "$lines" >&2; return 1; }
}

has_package_lists=false
need_package_lists() {
  $has_package_lists || apt-get update -q >/dev/null || echo "test-tools.sh: apt-get update failed" >&2
  has_package_lists=true
}

install_package() { # PROGRAM OR FILE
  if has "$1" || ! can_install; then
    return
  fi
  local package=${PACKAGE_OF[$1]:-$1}
  echo "test-tools.sh: installing $package" >&2
  need_package_lists
  DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$package" >/dev/null ||
    echo "test-tools.sh: $package could not be installed" >&2
}

python_packages() { # FOLDER, REQUIREMENTS
  python3 -m venv "$1"
  "$1/bin/pip" install -q --disable-pip-version-check -r "$2"
}

npm_packages() { # FOLDER WITH A package.json, FOLDER TO MAKE
  if ! cmp -s "$1/package.json" "$2/package.json"; then
    # Under its name only when it is complete.
    rm -rf "$2" "$2-new"
    cp -r "$1" "$2-new"
    npm install --prefix "$2-new" --silent --no-audit --no-fund
    mv "$2-new" "$2"
  fi
}

lint() {
  install_package shellcheck
  install_package spin
  if has node && has npm; then npm_packages scripts/test/javascript "$WORK/js-lint"; fi
  if has python3 && ! cmp -s scripts/test/lint-requirements.txt "$WORK/lint-requirements.txt"; then
    python_packages "$WORK/lint" scripts/test/lint-requirements.txt
    cp scripts/test/lint-requirements.txt "$WORK/"
  fi
  if [ "$("$WORK/deny/bin/cargo-deny" --version 2>/dev/null)" != "cargo-deny $CARGO_DENY" ]; then
    rm -rf "$WORK/deny"
    # Compiling it takes minutes.
    { command -v micromamba >/dev/null && micromamba create -q -y -p "$WORK/deny" -c conda-forge "cargo-deny=$CARGO_DENY"; } ||
      env -u CARGO_TARGET_DIR cargo install --quiet --locked --debug --root "$WORK/deny" "cargo-deny@$CARGO_DENY"
  fi
}

python_clients() {
  if ! has python3 || cmp -s tests/clients/programs/requirements.txt "$WORK/requirements.txt"; then
    return
  fi
  python_packages "$WORK/venv" tests/clients/programs/requirements.txt
  rm -rf "$WORK/suite"
  cp tests/clients/programs/requirements.txt "$WORK/"
}

# kafka-python's own tests are only in its source package.
kafka_python_suite() {
  [ ! -d "$WORK/suite/test" ] || return 0
  "$WORK/venv/bin/pip" download -q --disable-pip-version-check --no-deps --no-binary :all: -d "$WORK/suite" \
    "$(grep '^kafka-python==' tests/clients/programs/requirements.txt)"
  tar -xzf "$WORK"/suite/*.tar.gz -C "$WORK/suite" --strip-components=1
}

# Fetches the jars of a folder's pom.xml.
jars() { # FOLDER IN tests/clients/programs
  local pom="tests/clients/programs/$1/pom.xml" lib="$WORK/$1"
  if ! cmp -s "$pom" "$lib/pom.xml"; then
    rm -f "$lib"/*.jar
    mvn -q -B -f "$pom" dependency:copy-dependencies -DoutputDirectory="$lib" -DincludeScope=runtime
    cp "$pom" "$lib/"
  fi
}

# Fetches them, and compiles programs with them.
java_programs() { # FOLDER IN tests/clients/programs, SOURCES…
  jars "$1"
  javac -cp "$WORK/$1/*" -d "$WORK/$1" "${@:2}"
}

apicurio() {
  local pom=tests/clients/programs/java/apicurio/pom.xml folder="$WORK/java/apicurio"
  if ! cmp -s "$pom" "$folder/pom.xml"; then
    rm -rf "$folder"
    mvn -q -B -f "$pom" dependency:unpack-dependencies -DoutputDirectory="$folder" -DmarkersDirectory="$folder/markers"
    cp "$pom" "$folder/"
  fi
}

java_clients() {
  java_programs java tests/clients/programs/java/{Overdue,Tools,Zombie}.java
  java_programs java/streams tests/clients/programs/java/streams/{Counts,SmokeDriver}.java
  jars java/broker
  jars java/spring
  if [ -n "${MILLRACE_TEST_SOAK:-}" ]; then
    java_programs java/flink tests/clients/programs/java/flink/FlinkCopy.java
    apicurio
    jars java/broker-2.8
    jars java/broker-3.9
  fi
}

go_clients() {
  mkdir -p "$WORK/go"
  go build -C tests/clients/programs/go -buildvcs=false -o "$WORK/go/" ./franz ./sarama ./franz-transactions ./sarama-transactions
  go build -C tests/clients/programs/go-old-sarama -buildvcs=false -o "$WORK/go/old-sarama" .
  if [ -n "${MILLRACE_TEST_SOAK:-}" ]; then
    go test -C tests/clients/programs/go -c -vet=off -o "$WORK/go/franz-tests" github.com/twmb/franz-go/pkg/kgo
    go build -C tests/clients/programs/go-confluent -buildvcs=false -o "$WORK/go/confluent-serializers" .
  fi
}

# The package is only unpacked, because installing it would start a Prometheus server.
unpack_promtool() {
  local folder="$WORK/promtool" package=prometheus
  if has promtool || [ -x "$folder/promtool" ] || ! can_install || ! has dpkg-deb; then
    return
  fi
  need_package_lists
  # Newer distributions package it apart.
  if [[ $(apt-cache policy promtool) =~ Candidate:\ [0-9] ]]; then package=promtool; fi
  rm -rf "$folder"
  mkdir -p "$folder/package"
  (cd "$folder/package" && apt-get download -q "$package" >/dev/null && dpkg-deb -x ./*.deb . && mv usr/bin/promtool ..) ||
    echo "test-tools.sh: promtool could not be installed" >&2
  rm -r "$folder/package"
}

clients() {
  local program
  # pytest runs them all.
  has python3 || return 0
  for program in "${FOR_CLIENTS[@]}"; do install_package "$program"; done
  unpack_promtool
  conda_package kubernetes-helm "$HELM"
  python_clients
  [ -z "${MILLRACE_TEST_SOAK:-}" ] || kafka_python_suite
  # The test of the package has no network, and its list of licences reads crates that no build needs.
  cargo fetch --quiet --locked --target host-tuple
  # Without one of these the tests of its clients are skipped.
  if has mvn && has javac && has java; then java_clients; fi
  if has go; then go_clients; fi
  if has node && has npm; then npm_packages tests/clients/programs/js "$WORK/js"; fi
}

# Installs it in a folder of its name.
conda_package() { # PACKAGE, VERSION
  if compgen -G "$WORK/$1/conda-meta/$1-$2-*" >/dev/null; then
    return
  fi
  if ! has micromamba; then
    echo "test-tools.sh: $1 comes from conda-forge; install micromamba to run its tests" >&2
    return
  fi
  rm -rf "${WORK:?}/$1"
  micromamba create -q -y -p "$WORK/$1" -c conda-forge "$1=$2"
}

# It stands in for Debian's image, so that the tests need no registry.
base_image() {
  local root="$WORK/base-image"
  # One that lacks a package of the Containerfile is made again.
  if tar -tf "$root.tar" ./usr/share/doc/{libgssapi-krb5-2,netcat-openbsd} >/dev/null 2>&1 || ! can_install; then
    return
  fi
  echo "test-tools.sh: making the base image" >&2
  rm -rf "$root"
  # In a namespace, so that an interrupted run leaves nothing mounted.
  unshare --mount debootstrap --variant=minbase --include=ca-certificates,libgssapi-krb5-2,netcat-openbsd stable "$root" >/dev/null
  tar -C "$root" --exclude='./var/cache/apt/archives/*.deb' --exclude='./var/lib/apt/lists/*_*' -cf "$root.new" .
  mv "$root.new" "$root.tar"
  rm -r "$root"
}

containers() {
  local program
  for program in "${FOR_CONTAINERS[@]}"; do install_package "$program"; done
  base_image
  conda_package kubernetes-helm "$HELM"
  conda_package kubernetes-server "$KUBERNETES"
  conda_package kubernetes-client "$KUBERNETES"
  conda_package etcd "$ETCD"
  conda_package docker-compose "$COMPOSE"
  conda_package actionlint "$ACTIONLINT"
  local modules=testcontainers-modules
  jars $modules
  python_packages "$WORK/$modules/python" tests/clients/programs/$modules/requirements.txt
  go build -C tests/clients/programs/$modules -buildvcs=false -o "$WORK/$modules/start-go" .
}

arm64() {
  local program
  for program in aarch64-linux-gnu-gcc /usr/aarch64-linux-gnu/lib/libc.a qemu-aarch64; do install_package $program; done
  rustup --quiet target add aarch64-unknown-linux-gnu
}

for part in "$@"; do
  case "$part" in
    lint) lint ;;
    python) python_clients ;;
    clients) clients ;;
    model) install_package spin ;;
    s3) conda_package seaweedfs "$SEAWEEDFS" ;;
    containers) containers ;;
    arm64) arm64 ;;
    has:*) has "${part#*:}" ;;
    check:*) check "${part#*:}" ;;
    *) echo "test-tools.sh: there are lint, python, clients, model, s3, containers and arm64, and no $part" >&2; exit 2 ;;
  esac
done
