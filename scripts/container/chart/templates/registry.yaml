{{- if .Values.schemaRegistry }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}-registry
spec:
  selector: {app: {{ include "millrace.name" . }}}
  ports:
    - {name: registry, port: 8081}
{{- end }}
