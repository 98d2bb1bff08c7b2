{{- $name := include "millrace.name" . }}
{{- $outside := .Values.outside }}
{{- if $outside.host }}
{{- range $n := until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $n }}
  annotations: {{ toJson $outside.annotations | replace "{n}" (toString $n) }}
spec:
  type: {{ $outside.type }}
  {{- with $outside.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A node can lead partitions before its pod is ready.
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $n }}}
  ports:
    - name: kafka
      port: {{ $outside.port }}
      targetPort: outside
      {{- if eq $outside.type "NodePort" }}
      nodePort: {{ add $outside.firstNodePort $n }}
      {{- end }}
{{- end }}
{{- end }}
