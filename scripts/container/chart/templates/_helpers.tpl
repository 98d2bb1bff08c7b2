{{/* It names the objects, and is the label `app` of the pods. */}}
{{- define "millrace.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{/* Not empty if a cluster of this name runs, or has left its volumes. */}}
{{- define "millrace.exists" -}}
{{- $name := include "millrace.name" . -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{ if or $running (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) }}yes{{ end }}
{{- end }}

{{/* Not empty if the chart has made the users' passwords before. */}}
{{- define "millrace.hasGenerated" -}}
{{ if lookup "v1" "Secret" .Release.Namespace (print (include "millrace.name" .) "-generated-users") }}yes{{ end }}
{{- end }}

{{/* Not empty if the users' passwords are the chart's. Without a choice, a cluster that exists stays as it is. */}}
{{- define "millrace.generates" -}}
{{- if .Values.secrets.users -}}
{{- else if kindIs "bool" .Values.logins -}}
{{ if .Values.logins }}yes{{ end }}
{{- else if or (include "millrace.hasGenerated" .) (not (include "millrace.exists" .)) -}}
yes
{{- end -}}
{{- end }}

{{/* The value `secrets` as JSON, with the names of the generated ones. */}}
{{- define "millrace.secrets" -}}
{{- $name := include "millrace.name" . -}}
{{- $secrets := deepCopy .Values.secrets -}}
{{- if include "millrace.generates" . -}}
  {{- $_ := set $secrets "users" (print $name "-generated-users") -}}
  {{- $_ := set $secrets "tls" ($secrets.tls | default (print $name "-generated-tls")) -}}
{{- end -}}
{{ toJson $secrets }}
{{- end }}

{{- define "millrace.protocol" -}}
{{- $secrets := include "millrace.secrets" . | fromJson -}}
{{ if $secrets.users }}SASL_SSL{{ else if $secrets.tls }}SSL{{ else }}PLAINTEXT{{ end }}
{{- end }}

{{/* At most three, so that more nodes change nothing in the pods that run. */}}
{{- define "millrace.founders" -}}
{{- $name := include "millrace.name" . -}}
{{- range $n := until (min 3 .Values.replicas | int) -}}
{{ if $n }},{{ end }}{{ add1 $n }}@{{ $name }}-{{ $n }}.{{ $name }}:9192
{{- end }}
{{- end }}

{{- define "millrace.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{/* The arguments of `millrace serve`. */}}
{{- define "millrace.arguments" -}}
{{- $settings := dict }}
{{- if .Values.journal.size }}
  {{- $_ := set $settings "journal.dir" "/var/lib/millrace-journal" }}
{{- end }}
{{- $store := .Values.objectStore }}
{{- if $store.url }}
  {{- range $name := list "url" "region" "endpoint" }}
    {{- with get $store $name }}{{ $_ := set $settings (print "remote.storage." $name) . }}{{ end }}
  {{- end }}
  {{- $source := eq $store.credentials "file" | ternary "/etc/millrace-keys/store" "true" }}
  {{- $_ := set $settings (print "remote.storage.credentials." $store.credentials) $source }}
{{- end }}
{{- range $name, $value := .Values.settings }}
  {{- /* Otherwise a large number gets an exponent. */}}
  {{- $_ := set $settings $name (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- if eq (include "millrace.protocol" .) "SASL_SSL" }}
  {{- $_ := set $settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
  {{- $_ := set $settings "super.users" (list "User:admin" (get $settings "super.users") | compact | join ";") }}
{{- end }}
{{- range $name, $value := $settings }}
{{- /* Kubernetes expands $(NAME), and reads $$ as $. */}}
- {{ printf "--set=%s=%s" $name $value | replace "$" "$$" | quote }}
{{- end }}
{{- end }}
