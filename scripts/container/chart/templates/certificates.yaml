{{- /* Issues the certificates that the nodes lack. It replaces them only for renewCA. */}}
{{- if not .Values.secrets.nodes }}
{{- $days := 3650 }}
{{- $step := .Values.renewCA | default "" }}
{{- $name := include "millrace.name" . }}
{{- $caName := print $name "-ca" }}
{{- $nodesName := print $name "-nodes" }}
{{- $ca := (lookup "v1" "Secret" .Release.Namespace $caName).data | default dict }}
{{- $nodes := (lookup "v1" "Secret" .Release.Namespace $nodesName).data | default dict }}

{{- /* The nodes' ca.pem begins with the CA that has issued their certificates. A renewal adds a second CA. */}}
{{- $trusted := get $nodes "ca.pem" | b64dec }}
{{- if and $nodes (not (and $ca (contains (get $ca "ca.pem" | b64dec) $trusted))) }}
  {{- fail (printf "the CA of the Secret %s is not in the Secret %s: restore that, or set secrets.nodes=%s" $nodesName $caName $nodesName) }}
{{- end }}
{{- if and (eq $step "trust") (hasKey $ca "previous.pem") }}
  {{- fail "a renewal of the CA is unfinished: first upgrade with an empty renewCA" }}
{{- end }}

{{- $missing := list }}
{{- if not $ca }}{{ $missing = append $missing "ca" }}{{ end }}
{{- if and (eq $step "trust") (not (hasKey $ca "next.pem")) }}{{ $missing = append $missing "next" }}{{ end }}
{{- range $file := $missing }}
  {{- $made := genCAWithKey "Millrace cluster CA" $days (genPrivateKey "ecdsa") }}
  {{- $_ := set $ca (print $file ".pem") (b64enc $made.Cert) }}
  {{- $_ := set $ca (print $file ".key") (b64enc $made.Key) }}
{{- end }}

{{- if eq $step "issue" }}
  {{- if and (hasKey $ca "next.pem") (contains (get $ca "next.pem" | b64dec) $trusted) }}
    {{- $ca = dict "ca.pem" (get $ca "next.pem") "ca.key" (get $ca "next.key") "previous.pem" (get $ca "ca.pem") }}
  {{- else if not (hasKey $ca "previous.pem") }}
    {{- fail "the nodes would refuse certificates of a CA that they do not trust yet: first upgrade with renewCA=trust" }}
  {{- end }}
{{- else if not $step }}
  {{- $ca = pick $ca "ca.pem" "ca.key" }}
{{- end }}

{{- $current := get $ca "ca.pem" | b64dec }}
{{- if not (hasPrefix $current $trusted) }}{{ $nodes = dict }}{{ end }}
{{- $_ := set $nodes "ca.pem" (print $current (get $ca "next.pem" | b64dec) (get $ca "previous.pem" | b64dec) | b64enc) }}
{{- $issuer := buildCustomCert (get $ca "ca.pem") (get $ca "ca.key") }}
{{- range $n := until (int .Values.replicas) }}
  {{- $node := printf "node-%d" (add1 $n) }}
  {{- if not (hasKey $nodes (print $node ".pem")) }}
    {{- $host := print $node ".millrace" }}
    {{- $made := genSignedCertWithKey $host nil (list $host) $days $issuer (genPrivateKey "ecdsa") }}
    {{- $_ := set $nodes (print $node ".pem") (b64enc $made.Cert) }}
    {{- $_ := set $nodes (print $node ".key") (b64enc $made.Key) }}
  {{- end }}
{{- end }}

{{- /* Two Secrets, so that no pod has the CA's key. */}}
{{- range $secret, $data := dict $caName $ca $nodesName $nodes }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  annotations: {helm.sh/resource-policy: keep}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- end }}
