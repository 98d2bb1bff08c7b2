apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-script
data:
  pod.sh: |
    {{- .Files.Get "pod.sh" | trim | nindent 4 | replace "\n    \n" "\n\n" }}
