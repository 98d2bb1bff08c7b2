apiVersion: v1
kind: Service
metadata:
  name: {{ include "millrace.name" . }}
spec:
  clusterIP: None
  # A new cluster starts once its nodes reach each other, which is before they are ready.
  publishNotReadyAddresses: true
  selector: {app: {{ include "millrace.name" . }}}
  ports:
    - {name: kafka, port: 9092}
    - {name: metrics, port: 9644}
