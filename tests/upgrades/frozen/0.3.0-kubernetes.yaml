# Three brokers in Kubernetes: clients in the cluster connect to millrace.NAMESPACE.svc:9092.
#
# Before, once: the certificates of the nodes, and the seccomp profile on every host, in
# /var/lib/kubelet/seccomp/millrace.json (the default profiles forbid io_uring).
#
#   millrace cluster init-ca && for n in 1 2 3; do millrace cluster issue --node-id $n; done
#   kubectl create secret generic millrace-nodes --from-file=millrace-ca/ca.pem \
#     $(for n in 1 2 3; do echo --from-file=millrace-ca/node-$n.pem --from-file=millrace-ca/node-$n.key; done)
#
# The optional Secret millrace-keys appears in /etc/millrace-keys. It is for an object store's credentials
# file and a mirror's client file. For the role of a pod, see docs/object-stores.md.
#
#   kubectl create secret generic millrace-keys --from-file=store=CREDENTIALS-FILE
#
# The brokers advertise names that resolve only in this Kubernetes cluster. A client or a standby's mirror
# outside it needs another listener, with an address for each pod (docs/security.md).
#
# Whoever reaches port 9092 may do anything: see docs/security.md for users, TLS and ACLs.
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millrace
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: millrace}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millrace
spec:
  serviceName: millrace
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: millrace}
  template:
    metadata:
      labels: {app: millrace}
    spec:
      # It includes preStop. The stop then moves leaderships away and writes everything to segments.
      terminationGracePeriodSeconds: 240
      # Variables of Services called millrace-… would look like settings.
      enableServiceLinks: false
      securityContext:
        runAsUser: 10001
        runAsNonRoot: true
        fsGroup: 10001
        # Otherwise each start of a pod first changes the group and mode of every segment.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: Localhost, localhostProfile: millrace.json}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: millrace}
      containers:
        - name: millrace
          # Push the image to your registry, and name it here.
          image: millrace
          command: [sh, -c]
          args:
            - |
              node=$((${HOSTNAME##*-} + 1))
              case $POD_IP in *:*)
                export MILLRACE_LISTENERS='PLAINTEXT://[::]:9092'
                export MILLRACE_CLUSTER_LISTEN='[::]:9192' MILLRACE_ADMIN_LISTEN='[::]:9644'
              esac
              exec millrace serve --node-id $node --set broker.rack=$HOSTNAME \
                --set advertised.listeners=PLAINTEXT://$HOSTNAME.millrace.$POD_NAMESPACE.svc:9092 \
                --set cluster.tls.cert=/etc/millrace/node-$node.pem \
                --set cluster.tls.key=/etc/millrace/node-$node.key
          env:
            # Clients in other namespaces can resolve a broker's name only with its namespace.
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # With an IPv6 address, the brokers listen on [::].
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            - {name: MILLRACE_CLUSTER_LISTEN, value: "0.0.0.0:9192"}
            - name: MILLRACE_PEERS
              value: 1@millrace-0.millrace:9192,2@millrace-1.millrace:9192,3@millrace-2.millrace:9192
            - {name: MILLRACE_CLUSTER_TLS_CA, value: /etc/millrace/ca.pem}
            - {name: MILLRACE_ADMIN_LISTEN, value: "0.0.0.0:9644"}
            - {name: MILLRACE_DEFAULT_REPLICATION_FACTOR, value: "3"}
            - {name: MILLRACE_MIN_INSYNC_REPLICAS, value: "2"}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9192, protocol: UDP}
            - {name: liveness, containerPort: 9192, protocol: TCP}
            - {name: metrics, containerPort: 9644}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            # Recovery reads the journal.
            initialDelaySeconds: 60
            # For preStop and the stop together, when a shard hangs or a disk has failed.
            terminationGracePeriodSeconds: 150
          lifecycle:
            preStop:
              exec:
                # The replicas of the pod that was restarted before may still have to catch up. Clients
                # that log in need --command-config here, too. `timeout` also ends a request to a node
                # that hangs, so that the rest of the grace period is left for the stop.
                command: [timeout, 90s, millrace, cluster, wait, --timeout, 85s]
          resources:
            # With the static CPU manager, a pod with whole CPUs has them for itself.
            requests: {cpu: "2", memory: 2Gi}
            limits: {cpu: "2", memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/millrace}
            - {name: certificates, mountPath: /etc/millrace, readOnly: true}
            # Without subPath, so that a change of the Secret reaches the running broker.
            - {name: keys, mountPath: /etc/millrace-keys, readOnly: true}
      volumes:
        - name: keys
          secret: {secretName: millrace-keys, optional: true, defaultMode: 0440}
        - name: certificates
          secret: {secretName: millrace-nodes, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
