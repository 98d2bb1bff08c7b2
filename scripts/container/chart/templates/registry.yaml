{{- if .Values.schemaRegistry }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-registry
spec:
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: registry, port: 8081}
{{- end }}
