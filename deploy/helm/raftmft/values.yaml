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

# How long a pod that was scaled in may take to hand its content over.
leaveTimeoutSeconds: 3600

service:
  type: LoadBalancer
  port: 22
  annotations: {}

# ScheduleAnyway lets members crowd on one machine, whose loss may then be that of the majority.
spreadOverHosts: DoNotSchedule
nodeSelector: {}
tolerations: []

# Needs raftmft_sessions in the custom metrics API, as from Prometheus and its adapter.
autoscaling:
  enabled: false
  maxReplicas: 7
  sessionsPerMember: 200
