{{- /* Makes the passwords and the certificate that the values do not name. It never replaces them. */}}
{{- if include "millrace.generates" . }}
{{- $name := include "millrace.name" . }}
{{- $namespace := .Release.Namespace }}

{{- $users := (lookup "v1" "Secret" $namespace (print $name "-generated-users")).data | default dict }}
{{- range $user := list "admin" "prometheus" }}
  {{- if not (hasKey $users $user) }}{{ $_ := set $users $user (randAlphaNum 32 | b64enc) }}{{ end }}
{{- end }}
{{- $generated := dict "users" $users "scraper" (dict "username" (b64enc "prometheus") "password" $users.prometheus) }}

{{- if not .Values.secrets.tls }}
  {{- $tls := (lookup "v1" "Secret" $namespace (print $name "-generated-tls")).data }}
  {{- if not $tls }}
    {{- $hosts := list }}
    {{- range $service := list $name (print "*." $name) (print $name "-registry") }}
      {{- range $domain := list "" (print "." $namespace) (printf ".%s.svc" $namespace) (printf ".%s.svc.cluster.local" $namespace) }}
        {{- $hosts = append $hosts (print $service $domain) }}
      {{- end }}
    {{- end }}
    {{- /* Nobody keeps this CA's key, so it signs nothing else. */}}
    {{- $days := 3650 }}
    {{- $ca := genCAWithKey "Millrace CA for clients" $days (genPrivateKey "ecdsa") }}
    {{- $made := genSignedCertWithKey $name (list "127.0.0.1") (append $hosts "localhost") $days $ca (genPrivateKey "ecdsa") }}
    {{- $tls = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $made.Cert) "tls.key" (b64enc $made.Key) }}
  {{- end }}
  {{- $_ := set $generated "tls" $tls }}
{{- end }}

{{- range $kind, $data := $generated }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-generated-{{ $kind }}
  # The volumes outlast the release, and know only these passwords.
  annotations: {helm.sh/resource-policy: keep}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
