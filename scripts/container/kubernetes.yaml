# @generated from the chart by `scripts/container/manifest.sh > scripts/container/kubernetes.yaml`.
#
# Three brokers in Kubernetes: clients in the cluster connect to millrace.NAMESPACE.svc:9092, and
# whoever reaches that port may do anything. For TLS, users and access from outside, use the chart
# (docs/kubernetes.md), because the probes must change with them.
#
# Before you apply this file, push the image to your registry and name it below. Copy seccomp.json to
# /var/lib/kubelet/seccomp/millrace.json on every host, and make the certificates of the nodes:
#
#   millrace cluster init-ca && for n in 1 2 3; do millrace cluster issue --node-id $n; done
#   kubectl create secret generic millrace-nodes --from-file=millrace-ca/ca.pem \
#     $(for n in 1 2 3; do echo --from-file=millrace-ca/node-$n.pem --from-file=millrace-ca/node-$n.key; done)
#
# The optional Secret millrace-keys appears in /etc/millrace-keys. It is for an object store's credentials
# file and a mirror's client file. For the role of a pod, see docs/object-stores.md.
#
#   kubectl create secret generic millrace-keys --from-file=store=CREDENTIALS-FILE
---
# Source: millrace/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millrace
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: millrace}

---
# Source: millrace/templates/script.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: millrace-script
data:
  pod.sh: |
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

---
# Source: millrace/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: millrace
spec:
  clusterIP: None
  # A new cluster starts once its nodes reach each other, which is before they are ready.
  publishNotReadyAddresses: true
  selector: {app: millrace}
  ports:
    - {name: kafka, port: 9092}
    - {name: metrics, port: 9644}

---
# Source: millrace/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millrace
  annotations: {millrace/chart: "millrace"}
spec:
  serviceName: millrace
  replicas: 3
  podManagementPolicy: Parallel
  # A node that was taken away without a drain may have the only copy of a record.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels: {app: millrace}
  template:
    metadata:
      labels:
        app: millrace
      annotations:
        # Another script restarts the pods.
        checksum/script: "919637d1f22c944a7b8429d409d5bbf4c73848ace3b2733b25d554cd9599a78a"
    spec:
      # It includes preStop. The stop then moves leaderships away and writes everything to segments.
      terminationGracePeriodSeconds: 240
      # Variables of Services called millrace-… would look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        # Otherwise each start of a pod first changes the group and mode of every segment.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: Localhost, localhostProfile: "millrace.json"}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: millrace}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: millrace}
      containers:
        - name: millrace
          image: "millrace"
          command: [/chart/pod.sh]
          args:
            - serve
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # Clients in other namespaces can resolve a broker's name only with its namespace.
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # With an IPv6 address, the brokers listen on [::].
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            # Kubernetes 1.35 and later copy this label from the host (KEP-4742).
            - name: POD_ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: SERVICE, value: millrace}
            - {name: PROTOCOL, value: PLAINTEXT}
            - name: MILLRACE_PEERS
              value: 1@millrace-0.millrace:9192,2@millrace-1.millrace:9192,3@millrace-2.millrace:9192
            - {name: MILLRACE_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: MILLRACE_MIN_INSYNC_REPLICAS, value: "2"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9192, protocol: UDP}
            - {name: liveness, containerPort: 9192, protocol: TCP}
            - {name: metrics, containerPort: 9644}
          # A new pod is not ready until all replicas are in sync, which holds back the next restart
          # or eviction. It serves meanwhile, and is never killed for taking long.
          startupProbe:
            exec:
              command: [/chart/pod.sh, finish-start]
            periodSeconds: 5
            timeoutSeconds: 120
            failureThreshold: 2147483647
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: HTTP}
          livenessProbe:
            httpGet: {path: /livez, port: metrics, scheme: HTTP}
            # For preStop and the stop together, when a shard hangs or a disk has failed.
            terminationGracePeriodSeconds: 150
          lifecycle:
            preStop:
              exec:
                # A replica may also have fallen behind without a restart. `timeout` leaves the rest
                # of the grace period for the stop.
                command: [timeout, 90s, /chart/pod.sh, admin, cluster, wait, --timeout, 85s]
          resources:
            limits:
              cpu: "2"
              memory: 2Gi
            requests:
              cpu: "2"
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Without subPath, so that a change of a Secret reaches the running broker.
          volumeMounts:
            - {name: data, mountPath: /var/lib/millrace}
            - {name: script, mountPath: /chart, readOnly: true}
            - {name: certificates, mountPath: /etc/millrace, readOnly: true}
            - {name: keys, mountPath: /etc/millrace-keys, readOnly: true}
            - {name: logins-off, mountPath: /etc/millrace-logins-off, readOnly: true}
      volumes:
        - name: script
          configMap: {name: millrace-script, defaultMode: 0555}
        - name: logins-off
          configMap: {name: millrace-logins-off, optional: true, defaultMode: 0444}
        - name: certificates
          secret: {secretName: "millrace-nodes", defaultMode: 0440}
        - name: keys
          secret: {secretName: "millrace-keys", optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
