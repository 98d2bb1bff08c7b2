apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  clusterIP: None
  # A new cluster starts once its nodes reach each other, which is before they are ready.
  publishNotReadyAddresses: true
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: kafka, port: 9092}
    - {name: metrics, port: 9644}
