{{- $name := include "millrace.name" . }}
{{- $secrets := include "millrace.secrets" . | fromJson }}
{{- $login := .Values.prometheus.loginSecret | default (print $name "-generated-scraper") }}
{{- if .Values.prometheus.podMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  podMetricsEndpoints:
    {{- range $job, $path := dict "millrace" "/metrics" "millrace-partitions" "/metrics/partitions" }}
    - port: metrics
      path: {{ $path }}
      {{- if eq $job "millrace-partitions" }}
      interval: 1m
      {{- end }}
      relabelings:
        # The alerts in scripts/observability expect this job.
        - {targetLabel: job, replacement: {{ $job }}}
        # A pod's address changes with each restart.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- with $secrets.tls }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      {{- if $secrets.users }}
      basicAuth:
        username: {name: {{ quote $login }}, key: username}
        password: {name: {{ quote $login }}, key: password}
      {{- end }}
    {{- end }}
{{- end }}
