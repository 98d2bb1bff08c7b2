{{- /* Issues the certificates that the nodes lack. It never replaces or removes one. */}}
{{- if not .Values.secrets.nodes }}
{{- $days := 3650 }}
{{- $name := include "millrace.name" . }}
{{- $caName := print $name "-ca" }}
{{- $nodesName := print $name "-nodes" }}
{{- $ca := (lookup "v1" "Secret" .Release.Namespace $caName).data | default dict }}
{{- $nodes := (lookup "v1" "Secret" .Release.Namespace $nodesName).data | default dict }}

{{- if and $nodes (ne (get $nodes "ca.pem") (get $ca "ca.pem")) }}
  {{- fail (printf "the CA of the Secret %s is not in the Secret %s: restore that, or set secrets.nodes=%s" $nodesName $caName $nodesName) }}
{{- end }}
{{- if not $ca }}
  {{- $made := genCAWithKey "Millrace cluster CA" $days (genPrivateKey "ecdsa") }}
  {{- $ca = dict "ca.pem" (b64enc $made.Cert) "ca.key" (b64enc $made.Key) }}
{{- end }}

{{- $issuer := buildCustomCert (get $ca "ca.pem") (get $ca "ca.key") }}
{{- $_ := set $nodes "ca.pem" (get $ca "ca.pem") }}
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
