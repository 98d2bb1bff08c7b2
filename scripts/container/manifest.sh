#!/usr/bin/env bash
# Prints kubernetes.yaml, which is the chart for those who do not use Helm.
set -euo pipefail
cat <<'END'
# @generated from the chart by `scripts/container/manifest.sh > scripts/container/kubernetes.yaml`.
#
# Three brokers in Kubernetes: clients in the cluster connect to millrace.NAMESPACE.svc:9092, and
# whoever reaches that port may do anything. For TLS, users and access from outside, use the chart
# (docs/kubernetes.md), because the probes must change with them.
#
# Before you apply this file, push the image to your registry and name it below. Copy seccomp.json to
# /var/lib/kubelet/seccomp/millrace.json on every host, and make the certificates of the nodes:
#
#   millrace cluster init-ca && for n in 1 2 3; do millrace cluster issue --node-id $n; done
#   kubectl create secret generic millrace-nodes --from-file=millrace-ca/ca.pem \
#     $(for n in 1 2 3; do echo --from-file=millrace-ca/node-$n.pem --from-file=millrace-ca/node-$n.key; done)
#
# The optional Secret millrace-keys appears in /etc/millrace-keys. It is for an object store's credentials
# file and a mirror's client file. For the role of a pod, see docs/object-stores.md.
#
#   kubectl create secret generic millrace-keys --from-file=store=CREDENTIALS-FILE
END
helm template millrace "$(dirname "$0")/chart" --set logins=false,secrets.nodes=millrace-nodes,seccompProfile=millrace.json
