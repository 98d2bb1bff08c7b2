{{- if .Values.disruptionBudget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "millrace.name" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ include "millrace.name" . }}}
{{- end }}
