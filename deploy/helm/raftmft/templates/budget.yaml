apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{ include "raftmft.metadata" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "raftmft.labels" . }}
