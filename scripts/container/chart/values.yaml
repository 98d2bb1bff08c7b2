# docs/guides/kubernetes.md has examples.

# All objects are named after this, here NAME. If it is empty, NAME is the name of the release.
# Choose it when you install.
fullnameOverride: ""
# For `condition: millrace.enabled` in a chart that depends on this one.
enabled: true

# Push the image to your registry, and name it here.
image: millrace
imagePullSecrets: []

# The number of nodes. Pod NAME-0 is node 1. Drain a node before you take it away.
replicas: 3

# With the static CPU manager, a pod with whole CPUs has them for itself.
resources:
  requests: {cpu: "2", memory: 2Gi}
  limits: {cpu: "2", memory: 2Gi}

# Each node's volumes. An empty storageClass is the default one.
data:
  size: 100Gi
  storageClass: ""
journal:
  # Without a size, the journal is on the data volume.
  size: ""
  storageClass: ""

# A seccomp profile that allows io_uring, as a path below /var/lib/kubelet/seccomp on every host.
# Without one, the brokers run on epoll, which is slower.
seccompProfile: ""

# Whether clients must log in. If it is null, a new cluster has logins, and one that exists stays as it is.
# Without secrets.users, the chart makes the password of `admin`, and a certificate if secrets.tls is empty.
# With false, whoever reaches a pod may do anything.
logins: null

# Names of Secrets that you make.
secrets:
  # For TLS between the nodes: ca.pem, node-N.pem and node-N.key. If it is empty, the chart makes them.
  nodes: ""
  # For TLS to clients: tls.crt, tls.key and ca.crt.
  tls: ""
  # For TLS to clients outside Kubernetes: tls.crt and tls.key. If it is empty, they get `tls` too.
  outside: ""
  # For logins and ACLs: each key is a user, and its value the password. `admin` must be one of them.
  users: ""
  # Files for /etc/millrace-keys. If it is empty, NAME-keys is used if that exists.
  keys: ""

# The step of a renewal of the chart's CA and the nodes' certificates: `trust`, `issue`, then empty.
renewCA: ""

# A Service for each pod, for clients outside Kubernetes. It needs logins, and secrets.tls or secrets.outside.
outside:
  # What those clients connect to. {n} is the number of the pod. Without a host there is no access.
  host: ""
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The port of each load balancer.
  port: 9094
  # With NodePort, pod n has this port plus n.
  firstNodePort: 30940
  # The networks that a load balancer admits, or all.
  sourceRanges: []
  # Their values may have {n}, too.
  annotations: {}

# Serves the schema registry at the Service NAME-registry, on port 8081.
schemaRegistry: false

objectStore:
  # s3://, gs:// or az://, with the bucket and a prefix.
  url: ""
  region: ""
  endpoint: ""
  # `file` is the key `store` of secrets.keys, `workload` the pod's role, and `instance` the host's.
  credentials: file

prometheus:
  # It needs the Prometheus operator.
  podMonitor: false
  labels: {}
  # With secrets.users: a Secret with the `username` and `password` of a user who may describe the cluster.
  loginSecret: ""

# How long a pod that is told to stop waits for all replicas to be in sync. It then stops anyway.
syncTimeoutSeconds: 90
# Lets Kubernetes evict only one pod at a time.
disruptionBudget: true
# Turn it off only for a trial on fewer hosts than nodes.
onePodPerHost: true
# Whether a pod waits, rather than run in a zone that has more pods than another.
requireEvenZones: false

# Other settings of the brokers, such as `num.partitions: 8`.
settings: {}

# The pods' user and the volumes' group. With null, the platform chooses, as OpenShift does.
uid: 10001

# These go into the pods as they are.
env: []
nodeSelector: {}
podAnnotations: {}
podLabels: {}
priorityClassName: ""
serviceAccountName: ""
tolerations: []
