# docs/guide/kubernetes.md explains how to install, scale and upgrade.

# The number of nodes. An upgrade that lowers it first moves the entries off the pods that go.
replicas: '' # default: 3, or `replicaCount` if that is higher

# No image is published: build the Dockerfile and push it to your registry.
image:
  repository: ''
  tag: '' # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: [] # such as [{ name: registry }]

# The `memory.limit` of each node, such as 2048 or 2Gi. The container gets 128 MiB more, for probes and commands. This
# value also limits the number of clients to 4 per MiB, unless `config.limits.streams` is set.
memoryMiB: '' # default: 128 MiB less than `resources.limits.memory`, or else 1024
cpu: '' # each node's CPU request; default: `resources.limits.cpu`, or else 500m
# The requests and limits of a node's container. Omitted values are derived from `memoryMiB` and `cpu`.
resources: {}

# How long a stopping node may take for its last snapshot.
stopTimeoutSeconds: 60

# The persistent volume of each node. Snapshots need three times the size of the node's data.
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

# Names of your own Secrets. By default the chart generates both, and keeps them like the volumes.
secrets:
  # A Secret with the keys ca.crt, tls.crt and tls.key. The certificate must cover
  # <service>.<namespace>.svc.<clusterDomain>, and the same name with `*.` in front.
  tls: ''
  # A Secret with the keys node-secret, admin-token, app-token and monitor-token, and with the tokens' hashes in
  # admin-hash, app-hash and monitor-hash.
  auth: ''

# Places the copies of an entry in different zones. An init container reads the zones from the Kubernetes API, so the
# chart creates a ClusterRole with permission to read Kubernetes nodes.
zones:
  enabled: false
  label: topology.kubernetes.io/zone

# Creates a ServiceMonitor that scrapes the nodes. This requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

clusterDomain: cluster.local
listenHost: 0.0.0.0 # use '[::]' for IPv6
ports:
  grpc: 7401
  http: 7501

# Additional environment variables for the nodes, such as the credentials for backups.
env: []
# Further volumes of the nodes, such as a folder for backups.
extraVolumes: []
extraVolumeMounts: []

# The chart creates a service account if `create` is true. It also does so if `name` is empty and either `annotations`
# or `zones.enabled` is set.
serviceAccount:
  create: false
  name: ''
  annotations: {}

# If the platform assigns user and group ids, as OpenShift does, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
# The security context of each container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

# Whether Istio or Linkerd may add its proxy to the chart's job and to its test. Set this to false if your mesh or
# your Kubernetes version has no native sidecars. The proxy would otherwise keep the job from ever ending.
jobSidecar: true

priorityClassName: ''
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# The affinity of the pods. By default, pods are placed on different machines where possible.
affinity: {}
