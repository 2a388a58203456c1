image:
  # The repository to which you pushed the result of `make image`.
  repository: localhost/cairn
  # By default, the chart's version.
  tag: ""
  pullSecrets: []

# An existing Secret with master.pem, node.pem and administrator.pem from `cairn security init`. Required.
credentialsSecret: ""

# Number of hosts. Each needs its own machine.
replicas: 3
# The pods that `cairn server retire` has emptied. Fewer replicas may remove only these.
retired: []

# The volumes of each pod. Kubernetes refuses later changes.
disks:
  count: 1
  size: 100Gi
  # By default, the cluster's default class.
  storageClass: ""

s3:
  buckets: []
  # Each has an id, the name of its entry in `keysSecret`, and lists of prefixes under the rights all, read, write,
  # delete, list, publish and manage_versions, such as {id: app, all: [photos/]}. Or it has {administrator: true}.
  keys: []
  # An existing Secret with the secret of each key.
  keysSecret: ""
  # An existing Secret of the type kubernetes.io/tls, for HTTPS. Required unless `insecure` is set.
  tlsSecret: ""
  # Serves S3 and the console over plain HTTP if there is no `tlsSecret`. The network then sees all data, and the secrets
  # of the console's users.
  insecure: false
  serviceType: ClusterIP

# The web console, on port 9001 of a Service of its own. It uses `s3.tlsSecret`, and its users sign in with `s3.keys`.
console:
  enabled: false
  serviceType: ClusterIP
  # The URL at which users reach S3, for share links, such as https://s3.example.com.
  publicUrl: ""

# Further settings, such as {CAIRN_NODE_MEMORY: 1GiB}; see `cairn config reference`.
env: {}
# Further Secrets for these settings. Each is mounted at /etc/cairn/secrets/NAME.
extraSecrets: []

clusterDomain: cluster.local
resources: {}
nodeSelector: {}
tolerations: []
podAnnotations: {}
