apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "millrace.name" . }}-script
data:
  pod.sh: |
    {{- .Files.Get "pod.sh" | trim | nindent 4 | replace "\n    \n" "\n\n" }}
