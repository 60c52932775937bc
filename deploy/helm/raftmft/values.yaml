# Required: the image that you built from deploy/container/Containerfile.
image: ""
imagePullSecrets: []

# Required: the name of an existing Secret whose key "secret" contains at least 32 random characters.
# Anyone who has this secret can join the cluster as a member.
joinSecret: ""

# The number of pods, at least 3. With autoscaling, this is the minimum.
replicas: 3
clusterDomain: cluster.local

# The volume of each pod. An empty className selects the default storage class.
storage:
  size: 100Gi
  className: ""

resources:
  requests: {cpu: "1", memory: 1Gi}

# Any settings of raftmft.toml except name, advertise and the ports. See docs/reference/settings.md.
settings:
  workers: 2
  drain_timeout_s: 60
  stop_notice_s: 10
  log_format: json
  admin_listen: 0.0.0.0
  # The programs in your image that rules may run. They run as the node's user, and can read its keys and data.
  # commands: [/usr/local/bin/import]

# How long a stopping pod keeps running while the cluster depends on it, and how long a pod that is scaled in may take
# to copy its content to the others. After this time, the pod stops regardless.
leaveTimeoutSeconds: 3600

# The Service to which clients connect. `port` is for SFTP.
service:
  type: LoadBalancer
  port: 22
  annotations: {}

# The web client, links and the file API. See docs/operations/https.md.
https:
  enabled: false
  # The port of the Service.
  port: 443
  # The name of a Secret of type kubernetes.io/tls, such as one that cert-manager maintains. Pods load a renewed
  # certificate without a restart. If this is empty, the cluster issues its own certificate.
  certificateSecret: ""

# FTPS. A session's data connections must reach the pod that has its control connection, so each pod gets a Service of
# its own, named like files-0-ftp. The certificate is that of https.certificateSecret. See docs/operations/ftps.md.
ftp:
  enabled: false
  # Required: each pod announces POD.DOMAIN, like files-0.ftp.example. Point these names at the pods' Services.
  domain: ""
  # The ports of each Service for explicit and implicit TLS. 0 turns one off.
  port: 21
  implicitPort: 0
  # Many load balancers limit the number of ports of a Service.
  firstPassivePort: 61000
  passivePorts: 20
  annotations: {}

# The number of machines that the pods must be spread over; null means 3. If there are fewer machines, each runs at
# most one pod and the other pods stay Pending. Set this to 1 for a single-machine test cluster.
# With more than six pods, allow at most two per machine: three could be a majority of the voters (raft.max_voters).
minHosts: null
# ScheduleAnyway makes spreading a preference and ignores minHosts. One machine failure may then break the quorum.
spreadOverHosts: DoNotSchedule
nodeSelector: {}
tolerations: []

# Scales by the number of SFTP sessions per member. This requires the metric raftmft_sessions in the custom metrics API,
# for example from Prometheus and its adapter.
autoscaling:
  enabled: false
  maxReplicas: 7
  sessionsPerMember: 200
  # Omits spec.replicas, for tools that render the chart without access to the Kubernetes cluster. Removing the field
  # from a running StatefulSet can scale it to 1, so read docs/getting-started/containers.md first.
  omitReplicas: false
