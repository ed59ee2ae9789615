# Number of nodes: 1, 3, 5 or 7. After raising it, run `quorate member add --voter` for each new
# pod. Before lowering it, remove the members; afterwards delete their volumes.
# docs/installation.md has the commands.
replicas: 3

image:
  repository: quorate
  # By default the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Name of a secret with certificates (docs/installation.md shows how to create it). Without one, every client that reaches
# a pod can read, change and administer everything.
tls:
  secret: ""

# Clients that may administrate, if there are certificates. The job that creates the cluster is `admin`.
admins: ["x509:CN=admin"]

# Whether etcd's clients are served on port 2379, with the same certificates as the other clients.
etcd:
  enabled: false

# Further settings of the server, as `quorate options` lists them, such as raft.heartbeat_ms: 300
settings: {}

storage:
  size: 10Gi
  # By default the class of the Kubernetes cluster.
  class: ""

# All data are kept in memory: twice their size is a good limit.
resources:
  requests: { cpu: 500m, memory: 512Mi }

service:
  type: ClusterIP
  annotations: {}

# Further names by which the console, the JSON API and OFREP are reached, such as the host of an
# Ingress. The names of the services and pods are always accepted.
httpNames: []

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
