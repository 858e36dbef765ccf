# gitquorum init --helm generates these five values (docs/run/kubernetes.md).
cluster: gitquorum
# One public key per pod, in order.
publicKeys: []
# The number of pods that founded the cluster. Never change it.
founders: 0
# By pod, the public keys of its removed nodes. Their number gives the pod's present node its name.
removedKeys: {}
# The URL that clients use. Empty: the Service's.
publicUrl: ""

# The number of pods. 0: one per public key. Drain and remove a node before you lower it.
replicaCount: 0
# The Secret with the keys. Empty: RELEASE-keys.
existingSecret: ""

image:
  repository: gitquorum
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

persistence:
  size: 100Gi
  storageClass: ""

service:
  # With a mesh, keep ClusterIP and use the mesh's gateway.
  type: ClusterIP
  annotations: {}
  sshPort: 22

# The DNS domain of the Kubernetes cluster. Put another one in values.json, so that init --helm adds it to the certificate.
clusterDomain: cluster.local

updater:
  # A small Deployment restarts the pods after a change, and never while another one is down. It needs a Role.
  # false: Kubernetes' rolling update, which restarts a pod even then.
  enabled: true

rabbitmq:
  # A Secret whose key "url" holds the amqps:// URL of an existing broker. Empty: nodes use HTTP.
  existingSecret: ""
  queueType: classic

# A Secret whose key "credentials" is the lfs_credentials_file (docs/use/large-files.md). Changing it needs no restart.
bucketSecret: ""

# none, istio or linkerd. With a mesh, nodes speak plain HTTP and its proxies encrypt.
mesh: none

# true: the pods ask for no user or group ID, as OpenShift demands. false: they run as 10001. Choose before you install.
platformAssignsUser: false

# DoNotSchedule requires a zone label on every Kubernetes node.
zoneSpread: ScheduleAnyway

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 4Gi
nodeSelector: {}
tolerations: []

# Further lines for node.toml, and further environment variables (docs/reference/settings.md).
extraConfig: ""
extraEnv: []
