#!/usr/bin/env bash
# Starts a cluster on this machine, and breaks it. `--help` prints the commands.
set -euo pipefail
cd "$(dirname "$0")/.."
DIR="${CLUSTER_DIR:-target/cluster-local}"
PORT="${CLUSTER_PORT:-19092}"
BRIDGE=mrbr0 NET=10.254.77

usage() {
  cat <<'HELP'
usage: scripts/cluster-local.sh COMMAND

  up N [--netns] [SERVE OPTIONS…]  start N nodes and print their addresses for clients
  status                           list the nodes, their state, addresses and logs
  add                              start one more node, which joins and votes (not with --netns)
  down [--keep]                    stop all nodes and delete their data, unless --keep is given

  kill N, stop N, start N          send SIGKILL or SIGTERM to node N, or start it again
  pause N, resume N                send SIGSTOP or SIGCONT to node N

With --netns each node has a network namespace of its own, and these commands work, too
(needs root, iproute2 and nftables):

  cut A B                          drop all packets between A and B
  oneway A B                       drop the packets from A to B only
  slow N KBIT                      limit the network of node N to KBIT kbit/s, both ways
  heal                             undo all cuts and limits

Environment:
  CLUSTER_BIN   the binary to run (default: a release build of this checkout)
  CLUSTER_DIR   folder for the nodes' data and logs (default: target/cluster-local)
  CLUSTER_PORT  first port without --netns (default: 19092). Node N listens for clients on
                CLUSTER_PORT + N - 1, and for other nodes on CLUSTER_PORT + 100 N and the
                following ports, one for each shard.
HELP
}
fail() { echo "cluster-local: $*" >&2; exit 1; }
# Names of namespaces hold for the whole machine, also where each cluster has a network of its own.
ns() { echo "millrace-$(cat "$DIR/netns")-$1"; }
# Only a folder that `up` has made has the file `options`: CLUSTER_DIR may be any.
nodes() { (cd "$DIR" 2>/dev/null && [ -e options ] && ls | grep -xE '[0-9]+' | sort -n) || true; }
in_netns() { [ -e "$DIR/netns" ]; }
pid_of() { # N; nothing if another process has that number by now
  local pid; pid=$(cat "$DIR/$1/pid" 2>/dev/null) || return 0
  if grep -qz -- "/$1/data$" "/proc/$pid/cmdline" 2>/dev/null; then echo "$pid"; fi
}
state() { local pid; pid=$(pid_of "$1"); [ -n "$pid" ] && sed -n 's/^State:[[:space:]]*\(.\).*/\1/p' "/proc/$pid/status" 2>/dev/null || true; }
runs() { local s; s=$(state "$1"); [ -n "$s" ] && [ "$s" != Z ]; }
need_node() { [ -d "$DIR/${1:-none}" ] || fail "there is no node ${1:-without a number}; nodes: $(nodes | xargs)"; }
need_cluster() { [ -n "$(nodes)" ] || fail "there is no cluster; 'up 3' starts one"; }
need_netns() { in_netns || fail "$command needs a cluster that was started with --netns"; }

kafka_address() { if in_netns; then echo "$NET.$1:9092"; else echo "127.0.0.1:$((PORT + $1 - 1))"; fi; }
cluster_address() { if in_netns; then echo "$NET.$1:9192"; else echo "127.0.0.1:$((PORT + 100 * $1))"; fi; }

find_binary() {
  if [ -z "${CLUSTER_BIN:-}" ]; then
    cargo build --release --quiet --bin millrace
    CLUSTER_BIN="$PWD/target/release/millrace"
  fi
  echo "$CLUSTER_BIN" > "$DIR/binary"
}

start_node() { # N
  local n=$1 peers="" p run=() extra=()
  if runs "$n"; then fail "node $n is already running"; fi
  for p in $(nodes); do peers="$peers${peers:+,}$p@$(cluster_address "$p")"; done
  mapfile -t extra < "$DIR/options"
  if in_netns; then
    run=(ip netns exec "$(ns "$n")")
    extra+=(--set "cluster.tls.ca=$DIR/ca/ca.pem" --set "cluster.tls.cert=$DIR/ca/node-$n.pem" --set "cluster.tls.key=$DIR/ca/node-$n.key")
  fi
  # `wait_ready` reads it.
  rm -f "$DIR/$n/out"
  # setsid: Ctrl-C in this terminal does not stop the nodes.
  setsid "${run[@]}" "$(cat "$DIR/binary")" serve --data-dir "$DIR/$n/data" --node-id "$n" \
    --kafka-listen "$(kafka_address "$n")" --cluster-listen "$(cluster_address "$n")" --peers "$peers" \
    --set default.replication.factor=3 --set min.insync.replicas=2 "${extra[@]}" \
    > "$DIR/$n/out" 2>> "$DIR/$n/log" < /dev/null &
  echo $! > "$DIR/$n/pid"
}

wait_ready() { # N…
  local n tries
  for n in "$@"; do
    for tries in $(seq 200); do
      grep -q ready "$DIR/$n/out" 2>/dev/null && break
      sleep 0.1
      runs "$n" || fail "node $n has stopped: $(tail -n 3 "$DIR/$n/log")"
      [ "$tries" = 200 ] && fail "node $n is not ready after 20 s; its log is $DIR/$n/log"
    done
  done
}

check_netns() {
  local tool
  [ "$(id -u)" = 0 ] || fail "--netns needs root"
  for tool in ip tc nft; do
    command -v "$tool" >/dev/null || fail "--netns needs $tool (Debian: apt-get install nftables iproute2)"
  done
  if ip link show "$BRIDGE" >/dev/null 2>&1; then
    fail "the network bridge $BRIDGE is in use by another cluster: remove it by 'down' with its CLUSTER_DIR, or by 'ip link del $BRIDGE'"
  fi
}

make_netns() { # COUNT
  ip link add "$BRIDGE" type bridge
  ip addr add "$NET.254/24" dev "$BRIDGE"
  ip link set "$BRIDGE" up
  local n
  for n in $(seq "$1"); do
    ip netns add "$(ns "$n")"
    ip link add "mrv$n" type veth peer name eth0 netns "$(ns "$n")"
    ip link set "mrv$n" master "$BRIDGE" up
    ip -n "$(ns "$n")" addr add "$NET.$n/24" dev eth0
    ip -n "$(ns "$n")" link set eth0 up
    ip -n "$(ns "$n")" link set lo up
    ip netns exec "$(ns "$n")" nft -f - <<< $'add table ip cut\nadd chain ip cut input { type filter hook input priority 0; }'
  done
  local bin; bin=$(cat "$DIR/binary")
  "$bin" cluster init-ca --dir "$DIR/ca" >/dev/null
  for n in $(seq "$1"); do "$bin" cluster issue --dir "$DIR/ca" --node-id "$n" >/dev/null; done
}

remove_netns() {
  local n
  for n in $(nodes); do ip netns del "$(ns "$n")" 2>/dev/null || true; done
  ip link del "$BRIDGE" 2>/dev/null || true
}

drop() { # FROM TO
  ip netns exec "$(ns "$2")" nft add rule ip cut input ip saddr "$NET.$1" drop
}

slow() { # N KBIT
  local shape=(tbf rate "$2kbit" burst 8kb latency 400ms)
  tc -n "$(ns "$1")" qdisc replace dev eth0 root "${shape[@]}"
  tc qdisc replace dev "mrv$1" root "${shape[@]}"
}

heal() {
  local n
  for n in $(nodes); do
    ip netns exec "$(ns "$n")" nft flush chain ip cut input
    tc -n "$(ns "$n")" qdisc del dev eth0 root 2>/dev/null || true
    tc qdisc del dev "mrv$n" root 2>/dev/null || true
  done
}

remove_files() {
  local names; names=$(nodes)
  (cd "$DIR" && rm -rf $names ca netns binary options)
  rmdir --ignore-fail-on-non-empty "$DIR"
}

# Leaves nothing behind when `up` fails before it has started the nodes.
undo_up() {
  if in_netns; then remove_netns; fi
  remove_files
}

command="${1:-help}"; shift || true
case "$command" in
help|-h|--help) usage ;;
up)
  count="${1:-}"; shift || true
  [[ "$count" =~ ^[1-9][0-9]?$ ]] || fail "up takes a number of nodes, for example: up 3"
  [ -z "$(nodes)" ] || fail "a cluster exists already; 'down' removes it"
  [ -z "$(ls -A "$DIR" 2>/dev/null)" ] || fail "$DIR holds other files: name a new folder with CLUSTER_DIR"
  netns=no
  if [ "${1:-}" = --netns ]; then shift; netns=yes; check_netns; fi
  mkdir -p "$DIR"; DIR=$(cd "$DIR" && pwd)
  trap undo_up EXIT
  printf '%s\n' "$@" | sed '/^$/d' > "$DIR/options"
  for n in $(seq "$count"); do mkdir "$DIR/$n"; done
  find_binary
  if [ "$netns" = yes ]; then echo $$ >"$DIR/netns"; make_netns "$count"; fi
  trap - EXIT
  for n in $(nodes); do start_node "$n"; done
  wait_ready $(nodes)
  echo "bootstrap: $(for n in $(nodes); do kafka_address "$n"; done | paste -sd,)"
  ;;
status)
  need_cluster
  for n in $(nodes); do
    is=stopped
    if runs "$n"; then is=running; fi
    if [ "$(state "$n")" = T ]; then is=paused; fi
    echo "node $n: $is, clients $(kafka_address "$n"), nodes $(cluster_address "$n"), log $DIR/$n/log"
  done
  ;;
add)
  if in_netns; then fail "add does not work with --netns"; fi
  need_cluster
  DIR=$(cd "$DIR" && pwd)
  n=$(($(nodes | tail -n 1) + 1)); mkdir "$DIR/$n"
  start_node "$n"; wait_ready "$n"
  "$(cat "$DIR/binary")" cluster add-node "$n" --bootstrap "$(for p in $(nodes); do kafka_address "$p"; done | paste -sd,)"
  ;;
kill) need_node "${1:-}"; kill -9 "$(pid_of "$1")" ;;
stop) need_node "${1:-}"; kill "$(pid_of "$1")" ;;
pause) need_node "${1:-}"; kill -STOP "$(pid_of "$1")" ;;
resume) need_node "${1:-}"; kill -CONT "$(pid_of "$1")" ;;
start) need_node "${1:-}"; DIR=$(cd "$DIR" && pwd); start_node "$1"; wait_ready "$1" ;;
cut) need_netns; need_node "${1:-}"; need_node "${2:-}"; drop "$1" "$2"; drop "$2" "$1" ;;
oneway) need_netns; need_node "${1:-}"; need_node "${2:-}"; drop "$1" "$2" ;;
slow)
  need_netns; need_node "${1:-}"
  [[ "${2:-}" =~ ^[1-9][0-9]*$ ]] || fail "slow takes a node and kbit/s, for example: slow 1 500"
  slow "$1" "$2"
  ;;
heal) need_netns; heal ;;
down)
  for n in $(nodes); do if runs "$n"; then kill -CONT "$(pid_of "$n")"; kill "$(pid_of "$n")"; fi; done
  for n in $(nodes); do
    for _ in $(seq 100); do runs "$n" || break; sleep 0.1; done
    if runs "$n"; then kill -9 "$(pid_of "$n")"; fi
  done
  if in_netns; then remove_netns; fi
  if [ -e "$DIR/options" ] && [ "${1:-}" != --keep ]; then remove_files; fi
  ;;
*) usage >&2; fail "there is no command $command" ;;
esac
