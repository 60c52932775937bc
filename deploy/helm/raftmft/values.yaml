# Yours, built from deploy/container/Containerfile.
image: ""
imagePullSecrets: []

# A Secret of yours with the key "secret": at least 32 random characters. Whoever has it can become a member.
joinSecret: ""

# At least 3.
replicas: 3
clusterDomain: cluster.local

storage:
  size: 100Gi
  className: ""

resources:
  requests: {cpu: "1", memory: 1Gi}

# Keys of raftmft.toml, other than name, advertise and the ports.
settings:
  workers: 2
  drain_timeout_s: 60
  stop_notice_s: 10
  log_format: json
  admin_listen: 0.0.0.0
  # The programs in your image that rules may run. They run as the node's user, and can read its keys and data.
  # commands: [/usr/local/bin/import]

# How long a stopping pod waits while the cluster needs it, and how long one that was scaled in may take to hand its
# content over. After that the pod stops regardless.
leaveTimeoutSeconds: 3600

service:
  type: LoadBalancer
  port: 22
  annotations: {}

# With fewer machines than this, each runs at most one pod and the other pods stay Pending. The default is 3.
# Set 1 for a single-machine test cluster.
minHosts: null
# ScheduleAnyway makes spreading a preference and ignores minHosts. The loss of one machine may then cost the quorum.
spreadOverHosts: DoNotSchedule
nodeSelector: {}
tolerations: []

# Needs raftmft_sessions in the custom metrics API, as from Prometheus and its adapter.
autoscaling:
  enabled: false
  maxReplicas: 7
  sessionsPerMember: 200
  # Omits spec.replicas, for tools that render the chart without access to the cluster. Read docs/getting-started/containers.md first:
  # removing the field from a running StatefulSet can scale it to 1.
  omitReplicas: false
