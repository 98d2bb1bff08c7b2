apiVersion: v2
name: millrace
description: A cluster of Millrace, a Kafka-compatible broker
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
