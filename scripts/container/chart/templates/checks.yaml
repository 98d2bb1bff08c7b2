{{- /* Refuses values that contradict each other. The schema could, but without naming a remedy. */}}
{{- $name := include "millrace.name" . }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
  {{- $cause := printf "the name %q becomes a host name" $name }}
  {{- fail (print $cause ": set fullnameOverride, begin it with a lower-case letter, and use no dot and at most 52 characters") }}
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
  {{- fail (printf "enabled=false has no effect here: give this dependency `condition: %s.enabled` in the parent's Chart.yaml" .Chart.Name) }}
{{- end }}

{{- /* Under another name, an upgrade would replace the cluster with an empty one. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and .Release.IsUpgrade (not $running) }}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
    {{- $annotations := .metadata.annotations | default dict }}
    {{- $isOfRelease := eq (get $annotations "meta.helm.sh/release-name") $.Release.Name }}
    {{- /* A parent may have this chart under several aliases. Version 0.4 sets no such annotation. */}}
    {{- $isOfAlias := eq (get $annotations "millrace/chart" | default $.Chart.Name) $.Chart.Name }}
    {{- $isBroker := has "/chart/pod.sh" ((first .spec.template.spec.containers).command | default list) }}
    {{- if and $isOfRelease $isOfAlias $isBroker }}
      {{- fail (printf "the name %s would start an empty cluster in place of %s: set fullnameOverride=%[2]s" $name .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The pods would refuse to drop logins, but only after the first one has stopped. */}}
{{- $protocol := include "millrace.protocol" . }}
{{- with $running }}
  {{- range (first .spec.template.spec.containers).env }}
    {{- if and (eq .name "PROTOCOL") (ne .value $protocol) }}
      {{- $cause := printf "clients use %s, and these values would change that to %s" .value $protocol }}
      {{- fail (print $cause ": keep logins, secrets.tls and secrets.users, or first delete the StatefulSet, whose volumes stay (docs/guides/kubernetes.md)") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $generates := include "millrace.generates" . }}
{{- if and $generates (not (include "millrace.hasGenerated" .)) }}
  {{- if include "millrace.exists" . }}
    {{- fail "the cluster exists, and would not know a new password of admin: set secrets.tls and secrets.users (docs/guides/kubernetes.md)" }}
  {{- end }}
  {{- /* Those who deploy the output of `helm template` must set secrets.nodes, and their cluster may well exist. */}}
  {{- if and .Values.secrets.nodes (not .Values.logins) }}
    {{- $remedy := "set secrets.tls and secrets.users, or logins=true for a generated password (not with `helm template`)" }}
    {{- fail (printf "with secrets.nodes, choose who may connect: %s, or logins=false for anyone, which a cluster without users needs" $remedy) }}
  {{- end }}
{{- end }}

{{- with .Values }}
{{- $hasLogins := eq $protocol "SASL_SSL" }}
{{- if and .secrets.users (eq (toString .logins) "false") }}
  {{- fail "logins=false contradicts secrets.users: remove one of them" }}
{{- end }}
{{- $settings := .settings | default dict }}
{{- if and .secrets.users (not .secrets.tls) }}
  {{- fail "logins need TLS: set secrets.tls beside secrets.users" }}
{{- end }}
{{- if and .renewCA .secrets.nodes }}
  {{- fail "renewCA is for the chart's own CA: remove it, and renew the files in the Secret that secrets.nodes names" }}
{{- end }}
{{- if and .secrets.users .prometheus.podMonitor (not .prometheus.loginSecret) }}
  {{- fail "with secrets.users, metrics need a password: set prometheus.loginSecret" }}
{{- end }}
{{- if and $hasLogins (not (get $settings "sasl.enabled.mechanisms" | default "SCRAM-SHA-256" | contains "SCRAM-SHA-256")) }}
  {{- fail "the pods log in with SCRAM-SHA-256: add it to sasl.enabled.mechanisms" }}
{{- end }}
{{- if hasKey (.podLabels | default dict) "app" }}
  {{- fail "the label app selects the pods: remove it from podLabels" }}
{{- end }}

{{- if and .secrets.outside (not .outside.host) }}
  {{- fail "secrets.outside is only for clients outside Kubernetes: set outside.host, or use secrets.tls" }}
{{- end }}
{{- if .outside.host }}
  {{- if not $hasLogins }}
    {{- fail "outside.host would let anyone read and delete all topics: set secrets.tls and secrets.users" }}
  {{- end }}
  {{- if not (or .secrets.tls .secrets.outside) }}
    {{- fail "the chart's certificate does not name outside.host: set secrets.outside or secrets.tls" }}
  {{- end }}
  {{- if and (eq .outside.type "LoadBalancer") (gt (int .replicas) 1) (not (contains "{n}" .outside.host)) }}
    {{- fail "each pod's load balancer needs its own name: put {n} in outside.host, as in kafka-{n}.example.org" }}
  {{- end }}
  {{- if and (eq .outside.type "NodePort") .outside.sourceRanges }}
    {{- fail "only a load balancer enforces outside.sourceRanges: remove them, or set outside.type=LoadBalancer" }}
  {{- end }}
  {{- if eq (get $settings "core.endpoints" | toString) "true" }}
    {{- fail "a pod has only one port to the outside: remove core.endpoints from settings, or remove outside.host" }}
  {{- end }}
{{- end }}

{{- $owners := dict
  `(node|broker)\.id|peers|cluster\.listen` "replicas"
  `cluster\.tls\.(ca|cert|key)` "secrets.nodes"
  `data\.dir|log\.dirs?|journal\.dir` "data and journal"
  `(advertised\.)?listeners|advertise|(kafka|admin)\.listen|listener\.security\.protocol\.map` "secrets.tls and outside"
  `(admin\.)?security\.protocol|ssl\.keystore\..*|ssl\.client\.auth|authorizer\.class\.name` "secrets.tls and secrets.users"
}}
{{- $places := dict }}
{{- range keys $settings }}{{ $_ := set $places . "settings" }}{{ end }}
{{- range .env }}
  {{- if eq (toString .name) "MILLRACE_CONFIG" }}
    {{- fail "the chart would override the listeners and security of MILLRACE_CONFIG: remove it from env, and use settings" }}
  {{- else if hasPrefix "MILLRACE_" (toString .name) }}
    {{- $_ := set $places (trimPrefix "MILLRACE_" .name | lower | replace "_" ".") "env" }}
  {{- end }}
{{- end }}
{{- range $setting, $place := $places }}
  {{- range $pattern, $owner := $owners }}
    {{- if regexMatch (printf "^(%s)$" $pattern) $setting }}
      {{- fail (printf "the pods' probes, ports and volumes depend on %s: remove it from %s, and use %s" $setting $place $owner) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
