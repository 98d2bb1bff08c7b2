{{- $name := include "millrace.name" . }}
{{- $secrets := include "millrace.secrets" . | fromJson }}
{{- /* `helm upgrade --reuse-values` does not add the defaults of a newer chart. */}}
{{- $syncSeconds := .Values.syncTimeoutSeconds | default 90 | int }}
{{- /* The admin port follows the clients to TLS. */}}
{{- $scheme := empty $secrets.tls | ternary "HTTP" "HTTPS" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  annotations: {millrace/chart: {{ quote .Chart.Name }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  # A node that was taken away without a drain may have the only copy of a record.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels:
        app: {{ $name }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # Another script restarts the pods.
        checksum/script: {{ .Files.Get "pod.sh" | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      # It includes preStop. The stop then moves leaderships away and writes everything to segments.
      terminationGracePeriodSeconds: {{ add $syncSeconds 150 }}
      # Variables of Services called millrace-… would look like settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- range $field := list "imagePullSecrets" "nodeSelector" "priorityClassName" "serviceAccountName" "tolerations" }}
      {{- with get $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with .Values.uid }}
        runAsUser: {{ int . }}
        fsGroup: {{ int . }}
        {{- end }}
        # Otherwise each start of a pod first changes the group and mode of every segment.
        fsGroupChangePolicy: OnRootMismatch
        {{- with .Values.seccompProfile }}
        seccompProfile: {type: Localhost, localhostProfile: {{ quote . }}}
        {{- else }}
        seccompProfile: {type: RuntimeDefault}
        {{- end }}
      {{- if .Values.onePodPerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: {{ $name }}}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ if .Values.requireEvenZones }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
          labelSelector:
            matchLabels: {app: {{ $name }}}
      containers:
        - name: millrace
          image: {{ quote .Values.image }}
          command: [/chart/pod.sh]
          args:
            - serve
            {{- with include "millrace.arguments" . }}{{ trim . | nindent 12 }}{{ end }}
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
            - {name: SERVICE, value: {{ $name }}}
            - {name: PROTOCOL, value: {{ include "millrace.protocol" . }}}
            {{- if include "millrace.generates" . }}
            - {name: SCRAPER, value: prometheus}
            {{- end }}
            {{- if .Values.outside.host }}
            - {name: OUTSIDE_HOST, value: {{ quote .Values.outside.host }}}
            {{- if eq .Values.outside.type "NodePort" }}
            - {name: FIRST_NODE_PORT, value: {{ quote .Values.outside.firstNodePort }}}
            {{- else }}
            - {name: OUTSIDE_PORT, value: {{ quote .Values.outside.port }}}
            {{- end }}
            {{- end }}
            {{- if .Values.schemaRegistry }}
            - {name: REGISTRY_PORT, value: "8081"}
            {{- end }}
            - name: MILLRACE_PEERS
              value: {{ include "millrace.founders" . }}
            - {name: MILLRACE_DEFAULT_REPLICATION_FACTOR, value: {{ min 3 .Values.replicas | quote }}}
            - {name: MILLRACE_MIN_INSYNC_REPLICAS, value: "2"}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: cluster, containerPort: 9192, protocol: UDP}
            - {name: liveness, containerPort: 9192, protocol: TCP}
            - {name: metrics, containerPort: 9644}
            {{- if .Values.schemaRegistry }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- if .Values.outside.host }}
            - {name: outside, containerPort: 9094}
            {{- end }}
          # A new pod is not ready until all replicas are in sync, which holds back the next restart
          # or eviction. It serves meanwhile, and is never killed for taking long.
          startupProbe:
            exec:
              command: [/chart/pod.sh, finish-start]
            periodSeconds: 5
            timeoutSeconds: 120
            failureThreshold: 2147483647
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: {{ $scheme }}}
          livenessProbe:
            httpGet: {path: /livez, port: metrics, scheme: {{ $scheme }}}
            # For preStop and the stop together, when a shard hangs or a disk has failed.
            terminationGracePeriodSeconds: {{ add $syncSeconds 60 }}
          lifecycle:
            preStop:
              exec:
                # A replica may also have fallen behind without a restart. `timeout` leaves the rest
                # of the grace period for the stop.
                command: [timeout, {{ $syncSeconds }}s, /chart/pod.sh, admin, cluster, wait, --timeout, {{ sub $syncSeconds 5 }}s]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # Without subPath, so that a change of a Secret reaches the running broker.
          volumeMounts:
            - {name: data, mountPath: /var/lib/millrace}
            {{- if .Values.journal.size }}
            - {name: journal, mountPath: /var/lib/millrace-journal}
            {{- end }}
            - {name: script, mountPath: /chart, readOnly: true}
            - {name: certificates, mountPath: /etc/millrace, readOnly: true}
            - {name: keys, mountPath: /etc/millrace-keys, readOnly: true}
            - {name: logins-off, mountPath: /etc/millrace-logins-off, readOnly: true}
            {{- range $volume, $secret := pick $secrets "tls" "users" "outside" }}
            {{- if $secret }}
            - {name: {{ $volume }}, mountPath: /etc/millrace-{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
      volumes:
        - name: script
          configMap: {name: {{ $name }}-script, defaultMode: 0555}
        - name: logins-off
          configMap: {name: {{ $name }}-logins-off, optional: true, defaultMode: 0444}
        - name: certificates
          secret: {secretName: {{ $secrets.nodes | default (print $name "-nodes") | quote }}, defaultMode: 0440}
        - name: keys
          secret: {secretName: {{ $secrets.keys | default (print $name "-keys") | quote }}, optional: {{ empty $secrets.keys }}, defaultMode: 0440}
        {{- range $volume, $secret := pick $secrets "tls" "users" "outside" }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "millrace.claim" .Values.data | nindent 8 }}
    {{- if .Values.journal.size }}
    - metadata:
        name: journal
      spec: {{- include "millrace.claim" .Values.journal | nindent 8 }}
    {{- end }}
