# docs/guide/kubernetes.md explains how to install, scale and upgrade.

# Decommission the last nodes before you lower this number.
replicas: '' # default: 3, or `replicaCount` if that is higher

# No image is published: build the Dockerfile and push it to your registry.
image:
  repository: ''
  tag: '' # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # such as [{ name: registry }]

# `memory.limit` of each node, such as 2048 or 2Gi. Its container gets 128 MiB more, for probes and commands. It also
# sets how many clients can connect: 4 for each MiB, unless `config.limits.streams` is set.
memoryMiB: '' # default: 128 MiB less than `resources.limits.memory`, or else 1024
cpu: '' # the request; default: `resources.limits.cpu`, or else 500m
# Requests and limits of a node's container. What you leave out follows from the two values above.
resources: {}

# How long a stopping node may take for its last snapshot.
stopTimeoutSeconds: 60

# Each node's volume. Snapshots need three times the data of a node.
storage:
  size: 4Gi
  className: ''

# Further sections of cluster.yaml. The chart sets `nodes`, `tls`, `memory.limit`, `snapshots.stopTimeout` and
# `auth.secret`, and adds its three tokens to `auth.tokens`. An upgrade applies edits of `access` and `regions`.
config:
  snapshots:
    interval: 5m
  access:
    - { pattern: '*', channels: ['*'], permissions: [read, write, delete], roles: [app] }
    - { permissions: [monitor], roles: [monitor] }

# Names of your own Secrets. By default the chart generates both, and keeps them across upgrades.
secrets:
  # ca.crt, tls.crt and tls.key. The certificate is for *.<service>.<namespace>.svc.<clusterDomain>.
  tls: ''
  # node-secret, and admin-token, app-token and monitor-token, each with its hash: admin-hash and so on.
  auth: ''

# Places the copies of an entry in different zones. An init container reads the zones from the Kubernetes API, for which
# the chart creates a ClusterRole that may get nodes.
zones:
  enabled: false
  label: topology.kubernetes.io/zone

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

clusterDomain: cluster.local
listenHost: 0.0.0.0 # '[::]' with IPv6
ports:
  grpc: 7401
  http: 7501

# Further variables of the nodes, such as the credentials for backups.
env: []
# Further volumes of the nodes, such as a folder for backups.
extraVolumes: []
extraVolumeMounts: []

# The chart creates an account if `create` is set, or if there is no `name` and `annotations` or `zones` need one.
serviceAccount:
  create: false
  name: ''
  annotations: {}

# Where the platform assigns ids, as OpenShift does, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
# Of each container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Whether Istio or Linkerd may add its proxy to the job that runs before an upgrade. Set it to false if your mesh or
# your Kubernetes has no native sidecars, because the job would never end.
jobSidecar: true

priorityClassName: ''
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# Default: different machines where possible.
affinity: {}
