# See docs/guides/deployment.md, or run `runi docs guides/deployment.md`.

image:
  # Required. An image built from packaging/Dockerfile.
  repository: ""
  # Defaults to `v` and the chart's appVersion.
  tag: ""
  # Takes precedence over the tag. All nodes of a distributed run need the same binary.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

fullnameOverride: ""
clusterDomain: cluster.local
# Use "[::]" in IPv6 clusters.
listenAddress: 0.0.0.0

# The URL that new credentials and login commands use. Defaults to that of the Ingress.
publicUrl: ""
# The issuer URL of workload identity tokens.
issuer: ""

server:
  replicas: 3
  # Whether servers also execute runs. They compile artifacts in either case.
  runScenarios: false
  # `required` needs a Kubernetes node for each server. `preferred` lets servers share one.
  antiAffinity: required
  storage:
    size: 10Gi
    storageClassName: ""
  # A build of a GitOps commit may use 2 GiB.
  resources:
    requests: { cpu: 500m, memory: 4Gi }
    limits: { memory: 4Gi }
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  # Replaces `antiAffinity`.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

agent:
  replicas: 2
  # The Secret with a join token under the key `token`. Defaults to FULLNAME-agent-token.
  # New agents wait until it exists.
  tokenSecret: ""
  # Lets a distributed run place its executors on several agents.
  executors: true
  # Runi's node labels and taints, which herds select in `[isolation]`.
  labels: {}
  taints: []
  # For the agent's keys, and for shuffle and spill files.
  storage:
    size: 50Gi
    storageClassName: ""
  # All runs on an agent share these.
  resources:
    requests: { cpu: "2", memory: 8Gi }
    limits: { cpu: "2", memory: 8Gi }
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

# The volume that all agents share. Each herd gets a subdirectory.
data:
  # Without one, the chart creates a claim, which `helm uninstall` keeps.
  existingClaim: ""
  size: 100Gi
  storageClassName: ""
  accessMode: ReadWriteMany

service:
  type: ClusterIP
  port: 7411
  annotations: {}

ingress:
  enabled: false
  host: ""
  className: ""
  # The controller must use HTTP/2 over TLS to reach the servers.
  annotations: {}
  # The Secret with the controller's certificate for `host`.
  tlsSecret: ""

tls:
  # A `kubernetes.io/tls` Secret with the certificate for browsers, proxies and API clients.
  existingSecret: ""

# Wraps each node's keys on its volume, with either a passphrase or two shell commands.
keyProtection:
  # A Secret with the key `passphrase`.
  passphraseSecret: ""
  wrapCommand: ""
  unwrapCommand: ""

backups:
  enabled: false
  # A ReadWriteMany claim, to which each server writes its own files.
  existingClaim: ""
  # Public age keys.
  recipients: []
  every: 1h
  keep: 48

networkPolicy:
  enabled: true
  # The peers that may call the API, such as the ingress controller and Prometheus.
  clients: []
  # If there are rules, pods can reach only these destinations, DNS and each other.
  egress: []

# Runi does not call the Kubernetes API. The account is for a cloud's workload identity.
serviceAccount:
  create: true
  name: ""
  annotations: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # The default would make private keys readable for the group at each start.
  fsGroupChangePolicy: OnRootMismatch

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
  # A slice creates namespaces and mounts, which both `RuntimeDefault` profiles deny.
  # `Localhost` profiles can allow just that; see "Privileges for slices" in the documentation.
  seccompProfile:
    type: Unconfined
  appArmorProfile:
    type: Unconfined

runtimeClassName: ""
