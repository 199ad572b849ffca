# docs/reference/kubernetes.md explains these values.

image: tondo # with its registry and tag
imagePullSecrets: [] # such as [{name: registry}]

# Tondo's settings, as in a settings file. They must name the servers.
settings: {}

# An existing Secret with the key ray-token. Each of its keys is a file in /etc/tondo/secrets.
secret: tondo
env: [] # variables of all pods, such as credentials for the object storage
envFrom: []
podAnnotations: {}
serviceAccount:
  annotations: {} # such as the cloud identity that may use the object storage

# Existing Secrets of type kubernetes.io/tls. Unless a proxy provides TLS, the pods generate what is missing.
tls:
  secret: "" # the certificate for HTTP and gRPC; can be renewed in place
  nodeCaSecret: "" # a CA for this cluster alone; enables TLS between the pods

# "overlap" starts the new pods beside the old ones. "recreate" stops the old ones first.
upgrade: overlap

# The head runs only control processes.
head:
  resources:
    requests: {cpu: 500m, memory: 2560Mi}
    limits: {memory: 4Gi}

# Groups of workers. large.yaml, beside this chart, adds GPUs, spot nodes and autoscaling.
pools:
  serving:
    min: 2
    cpus: 4 # logical; a predictor and a gateway replica reserve one
    resources:
      requests: {cpu: 500m, memory: 2Gi}
      limits: {memory: 5Gi}
  # Trainings, joins and your own Ray jobs. If one runs out of memory, Kubernetes kills its whole
  # container, so the serving pods take none while this pool exists.
  jobs:
    min: 1
    cpus: 4
    resources:
      requests: {cpu: 250m, memory: 512Mi}
      limits: {memory: 5Gi}

# The volume that all pods share, unless settings.storage.url is set.
home:
  storageClass: "" # one that supports ReadWriteMany
  size: 200Gi
  existingClaim: ""

service:
  type: ClusterIP
  annotations: {}

ingress:
  host: "" # enables the Ingress
  className: ""
  tlsSecret: "" # the Ingress then provides TLS, and reaches the pods with plain HTTP
  annotations: {}

networkPolicy: true # other pods reach only the API and the metrics

# These need the Prometheus Operator.
monitoring:
  podMonitor: false
  rules: "" # --set-file monitoring.rules=configs/monitoring/rules.yaml
  labels: {} # by which your Prometheus selects both
