#!/bin/sh
# What runs in a broker's pod. The StatefulSet sets the variables.
set -eu
host=$POD_NAME.$SERVICE.$POD_NAMESPACE.svc
tls=/etc/millrace-tls
outside_tls=/etc/millrace-outside
users=/etc/millrace-users
data=/var/lib/millrace
# A key of the ConfigMap NAME-logins-off. It is no value of the chart, because a rollback restores old values.
consent=/etc/millrace-logins-off/confirm

fail() {
  echo "pod.sh: $1" >&2
  exit 1
}

need() { # FILE, REMEDY
  [ -s "$1" ] || fail "$1 is missing or empty: $2"
}

set_cluster() {
  export MILLRACE_NODE_ID="$node"
  export MILLRACE_BROKER_RACK="${POD_ZONE:-$POD_NAME}"
  export MILLRACE_CLUSTER_TLS_CA=/etc/millrace/ca.pem
  export MILLRACE_CLUSTER_TLS_CERT="/etc/millrace/node-$node.pem"
  export MILLRACE_CLUSTER_TLS_KEY="/etc/millrace/node-$node.key"
  need "$MILLRACE_CLUSTER_TLS_CERT" \
    "add nodes with 'helm upgrade', or put the files of 'millrace cluster issue --node-id $node' in your Secret"
  # A later node joins through the founders.
  case ,$MILLRACE_PEERS in
    *,$node@*) ;;
    *) MILLRACE_PEERS=$MILLRACE_PEERS,$node@$POD_NAME.$SERVICE:9192 ;;
  esac
}

set_listeners() {
  # `kubectl apply` keeps variables that were added by hand, and these two may be what asks for TLS or a login.
  defaults=/usr/share/millrace/defaults.properties
  if [ -n "${MILLRACE_LISTENERS:-}" ] || [ "${MILLRACE_CONFIG:-$defaults}" != $defaults ]; then
    fail "this would override MILLRACE_LISTENERS or MILLRACE_CONFIG: remove them, and use the chart's secrets and settings"
  fi
  case $POD_IP in
    *:*) any='[::]' ;;
    *) any=0.0.0.0 ;;
  esac
  export MILLRACE_CLUSTER_LISTEN="$any:9192"
  export MILLRACE_ADMIN_LISTEN="$any:9644"
  [ -z "${REGISTRY_PORT:-}" ] || export MILLRACE_REGISTRY_LISTEN="$any:$REGISTRY_PORT"
  export MILLRACE_LISTENERS="$PROTOCOL://$any:9092"
  export MILLRACE_ADVERTISED_LISTENERS="$PROTOCOL://$host:9092"
  [ -n "${OUTSIDE_HOST:-}" ] || return 0
  outside=$(echo "$OUTSIDE_HOST" | sed "s/{n}/$ordinal/g"):${OUTSIDE_PORT:-$((FIRST_NODE_PORT + ordinal))}
  export MILLRACE_LISTENER_SECURITY_PROTOCOL_MAP="$PROTOCOL:$PROTOCOL,OUTSIDE:$PROTOCOL"
  MILLRACE_LISTENERS=$MILLRACE_LISTENERS,OUTSIDE://$any:9094
  MILLRACE_ADVERTISED_LISTENERS=$MILLRACE_ADVERTISED_LISTENERS,OUTSIDE://$outside
}

# Without TLS, metrics and the registry answer only under names that the broker knows.
set_host_names() {
  # An older image refuses the setting.
  millrace settings | grep -qF http.host.names || return 0
  names=${MILLRACE_HTTP_HOST_NAMES:-}
  for name in "$SERVICE" "$SERVICE-registry" "$POD_NAME.$SERVICE"; do
    for domain in "" ".$POD_NAMESPACE" ".$POD_NAMESPACE.svc" ".$POD_NAMESPACE.svc.cluster.local"; do
      names=${names:+$names,}$name$domain
    done
  done
  export MILLRACE_HTTP_HOST_NAMES="$names"
}

join_keystore() ( # FOLDER OF A SECRET, KEY STORE
  umask 077
  pem=$(cat "$1/tls.key" && echo && cat "$1/tls.crt") || exit
  if [ ! -e "$2" ] || [ "$pem" != "$(cat "$2")" ]; then
    printf '%s\n' "$pem" >"$2.new" && mv "$2.new" "$2"
  fi
)

# The broker reloads a renewed certificate only from a file that also has the key. Without a reload, a restarted pod
# could not verify the others once their certificate has expired or has another CA, and would never be ready.
set_keystore() { # VARIABLE, FOLDER OF A SECRET, THE VALUE THAT NAMES THE SECRET
  for key in tls.crt tls.key; do
    need "$2/$key" "add the key $key to the Secret that $3 names"
  done
  keystore=$2/tls-combined.pem
  if [ ! -s "$keystore" ]; then
    # The root file system is read-only, and the key must not reach a disk.
    keystore=/dev/shm/$POD_NAME-${2##*/}.pem
    join_keystore "$2" "$keystore"
    while sleep 2 && kill -0 $$ 2>/dev/null; do
      join_keystore "$2" "$keystore" || echo "pod.sh: cannot copy the certificate in $2, so the old one stays" >&2
    done &
  fi
  export "$1=$keystore"
}

set_certificates() {
  need $tls/ca.crt "add the key ca.crt to the Secret that secrets.tls names"
  set_keystore MILLRACE_SSL_KEYSTORE_LOCATION $tls secrets.tls
  [ -d $outside_tls ] || return 0
  set_keystore MILLRACE_LISTENER_NAME_OUTSIDE_SSL_KEYSTORE_LOCATION $outside_tls secrets.outside
  # Metrics and the registry present the certificate of the last listener, and that must name the Services.
  MILLRACE_LISTENER_SECURITY_PROTOCOL_MAP=$MILLRACE_LISTENER_SECURITY_PROTOCOL_MAP,LOCAL:$PROTOCOL
  MILLRACE_LISTENERS=$MILLRACE_LISTENERS,LOCAL://127.0.0.1:9095
  MILLRACE_ADVERTISED_LISTENERS=$MILLRACE_ADVERTISED_LISTENERS,LOCAL://127.0.0.1:9095
}

set_first_user() {
  need $users/admin "add the key admin, with a password, to the Secret that secrets.users names"
  password=$(cat $users/admin)
  case $password in
    ' '* | *' ' | *[[:cntrl:]]*)
      fail "no client file can hold the password of admin: remove its outer spaces and control characters" ;;
  esac
  export MILLRACE_BOOTSTRAP_USER="admin:$password:SCRAM-SHA-256"
}

# The broker does not start without its folder `removed`. As a link through the users' Secret, that folder exists only
# in pods with logins. So the mark also stops a rollback to a script and an image that know nothing of it.
mark_volume() {
  # A broker refuses a folder that has other files and belongs to no cluster yet.
  if [ ! -L $data/removed ] && grep -qs '^generation' $data/millrace.identity; then
    mkdir -p $data/removed-with-logins
    rm -rf $data/removed
    ln -sT "$users/$(realpath --relative-to=$users $data/removed-with-logins)" $data/removed
    sync $data
  fi
}

is_consented() {
  grep -qsx yes $consent
}

start_with_logins() {
  if is_consented && [ ! -L $data/removed ]; then
    fail "the ConfigMap $SERVICE-logins-off would let a rollback turn these logins off: delete it"
  fi
  mark_volume
  set_first_user
  # A pod of version 0.4 of the chart with an empty volume has no guard of its own.
  export REFUSE_NODES_WITHOUT_LOGINS=yes
}

start_without_logins() {
  if is_consented; then
    [ ! -L $data/removed ] || rm -r $data/removed $data/removed-with-logins
  elif [ -L $data/removed ]; then
    fail "this volume requires logins, and this pod would let anyone in: set secrets.tls and secrets.users. To turn \
logins off, run 'kubectl -n $POD_NAMESPACE create configmap $SERVICE-logins-off --from-literal=confirm=yes'"
  else
    # For a volume that is empty, or that no pod has marked.
    export REFUSE_IF_USER_EXISTS=admin
  fi
}

serve() {
  ordinal=${POD_NAME##*-}
  node=$((ordinal + 1))
  set_cluster
  set_listeners
  if [ "$PROTOCOL" = PLAINTEXT ]; then set_host_names; else set_certificates; fi
  if [ "$PROTOCOL" = SASL_SSL ]; then start_with_logins; else start_without_logins; fi
  exec millrace serve "$@"
}

client_settings() { # USER
  echo "security.protocol=$PROTOCOL"
  [ "$PROTOCOL" = PLAINTEXT ] || echo "ssl.ca.location=$tls/ca.crt"
  [ "$PROTOCOL" = SASL_SSL ] || return 0
  printf 'sasl.mechanism=SCRAM-SHA-256\nsasl.username=%s\nsasl.password=' "$1"
  sed 's/\\/&&/g' "$users/$1"
}

run_as() { # USER, COMMAND…
  login=$1
  shift
  millrace "$@" --bootstrap "$host:9092" --command-config /dev/fd/3 3<<END
$(client_settings "$login")
END
}

admin() {
  run_as admin "$@"
}

add_users() {
  [ "$PROTOCOL" = SASL_SSL ] || return 0
  for file in "$users"/*; do
    user=${file##*/}
    # To set a password again would end its user's connections and delegation tokens.
    [ "$user" = admin ] || run_as "$user" topic list >/dev/null 2>&1 || admin user add "$user" --password-file "$file"
  done
  [ -z "${SCRAPER:-}" ] || admin acl add --user "$SCRAPER" --cluster --operation describe
}

finish_start() {
  admin cluster wait --timeout 5s
  [ "$PROTOCOL" != SASL_SSL ] || mark_volume
  add_users
}

case ${1:-} in
  serve | admin) "$@" ;;
  add-users) add_users ;;
  finish-start) finish_start ;;
  *) echo "usage: pod.sh admin COMMAND… | add-users | serve [OPTIONS…] | finish-start" >&2; exit 2 ;;
esac
