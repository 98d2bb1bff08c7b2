{{/* It names the objects, and is the label `app` of the pods. */}}
{{- define "millrace.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "millrace.protocol" -}}
{{ if .Values.secrets.users }}SASL_SSL{{ else if .Values.secrets.tls }}SSL{{ else }}PLAINTEXT{{ end }}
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
{{- if .Values.secrets.users }}
  {{- $_ := set $settings "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
  {{- $_ := set $settings "super.users" (list "User:admin" (get $settings "super.users") | compact | join ";") }}
{{- end }}
{{- range $name, $value := $settings }}
{{- /* Kubernetes expands $(NAME), and reads $$ as $. */}}
- {{ printf "--set=%s=%s" $name $value | replace "$" "$$" | quote }}
{{- end }}
{{- end }}
