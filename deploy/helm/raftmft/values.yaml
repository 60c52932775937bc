# Required: the image that you built from deploy/container/Containerfile.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# Required: the name of an existing Secret whose key "secret" contains at least 32 random characters.
# Anyone who has this secret can join the cluster as a member.
joinSecret: ""

# The number of pods, at least 3. With autoscaling, this is the minimum.
replicas: 3
clusterDomain: cluster.local

# The volume of each pod. An empty className selects the default storage class. Before you change either of
# them, read "Grow the volumes" in docs/getting-started/containers.md.
storage:
  size: 100Gi
  className: ""
  # Gives existing data to a new runAsUser, with an init container that runs as root. Turn it off again afterward.
  # Meanwhile, the namespace must allow the Pod Security level "baseline".
  changeOwner: false

resources:
  requests: {cpu: "1", memory: 1Gi}

# Any settings of raftmft.toml except name, advertise and the ports. See docs/reference/settings.md.
settings:
  # 0 follows resources.limits. Without a CPU limit, that is one worker for each core of the machine.
  workers: 2
  drain_timeout_s: 60
  stop_notice_s: 10
  log_format: json
  # In pods that have only IPv6, this stands for "::" unless you also set listen.
  admin_listen: 0.0.0.0
  # The address of the control panel in invitation links. The default, https://127.0.0.1:7480, is for kubectl
  # port-forward. Set it if you put the admin port behind your own Service or Ingress.
  # admin_url: https://panel.example
  # The programs in your image that rules may run. They run as the node's user, and can read its keys and data.
  # commands: [/usr/local/bin/import]

# How long a stopping pod keeps running while the cluster depends on it, and how long a pod that is scaled in may take
# to copy its content to the others and to finish its transfers. After this time, the pod stops regardless.
# The termination grace period is this time plus stop_notice_s, drain_timeout_s and 40 seconds.
leaveTimeoutSeconds: 3600

# The Service to which clients connect. `port` is for SFTP.
service:
  type: LoadBalancer
  port: 22
  annotations: {}

# More DNS names and IP addresses, such as the load balancer's, for the certificates that the cluster issues. The names
# of the chart's Services and pods are always included.
certificateNames: []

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
# most one pod and the other pods stay Pending. Set this to 1 for a single-machine test cluster. Cordoned machines
# and those with a taint that the pods do not tolerate do not count. Additional pods may share a machine, and with it
# copies of the same file. To keep them apart, set this to the largest number of pods. A change restarts the pods.
# With more than six pods, allow at most two per machine: three could be a majority of the voters (raft.max_voters).
minHosts: null
# ScheduleAnyway makes spreading a preference and ignores minHosts. One machine failure may then break the quorum.
spreadOverHosts: DoNotSchedule
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# Sets each member's zone from a label of its machine, at every start. Changing zones makes the cluster move content.
# This overrides `raftmft member set-zone`. If the label cannot be read, the node logs a warning and keeps its zone.
zones:
  enabled: false
  # With kubernetes.io/hostname, each machine is a zone.
  label: topology.kubernetes.io/zone
  # node reads the machine's label, with a ClusterRole that may get Nodes. pod reads the pod's own label and needs no
  # role. Kubernetes 1.35 and later copy the zone and region labels to each pod.
  source: node

# Each key replaces the chart's default. The pod runs with 10022 as runAsUser, runAsGroup and fsGroup, the container has
# a read-only root and no capabilities, and both meet the "restricted" Pod Security Standard.
podSecurityContext: {}
securityContext: {}
# Omits the three IDs, for platforms that assign them, such as OpenShift.
platformAssignsUser: false

# `annotations` are added to all resources except the pods and their volumes.
annotations: {}
podAnnotations: {}
podLabels: {}
serviceAccount:
  annotations: {}

# Lists in the format of a pod's spec. extraEnv overrides the chart's own variables. The chart uses the volume names
# data, tmp, secret and https.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []

# The nodes record their cluster's ID in the ConfigMap RELEASE-cluster, which outlives the volumes and the release. It
# keeps them from creating an empty cluster when all volumes are lost. Turn it off only if pods cannot reach the
# Kubernetes API.
clusterRecord: true

# Scales by the number of sessions per member, from `replicas` to maxReplicas. See docs/operations/autoscaling.md.
autoscaling:
  enabled: false
  maxReplicas: 7
  sessionsPerMember: 200
  # builtin needs nothing else. hpa creates a HorizontalPodAutoscaler, which needs raftmft_sessions in the custom
  # metrics API. auto keeps the HorizontalPodAutoscaler of a release that has one, and otherwise selects builtin.
  # Without access to the Kubernetes cluster, auto selects hpa only if --api-versions lists the custom metrics API.
  controller: auto
  # For builtin: how long the load must stay high before pods are added, and low before each pod is removed.
  # Changing these or the limits above restarts no pod.
  scaleUpSeconds: 30
  scaleDownSeconds: 900
  # Omits spec.replicas, for tools that render the chart without access to the Kubernetes cluster. Removing the field
  # from a running StatefulSet can scale it to 1, so read docs/operations/autoscaling.md first.
  omitReplicas: false
