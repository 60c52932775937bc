# A stopping pod reads its own StatefulSet to find out whether it is being restarted, scaled in or uninstalled.
apiVersion: v1
kind: ServiceAccount
metadata: {{ include "raftmft.accountMetadata" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ include "raftmft.metadata" . }}
rules:
  - {apiGroups: [apps], resources: [statefulsets, statefulsets/scale], resourceNames: [{{ .Release.Name | quote }}], verbs: [get]}
  {{- if eq (include "raftmft.autoscaler" .) "builtin" }}
  # The built-in autoscaler sets the number of pods, unless a HorizontalPodAutoscaler does.
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ .Release.Name | quote }}], verbs: [patch]}
  - {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], resourceNames: [{{ .Release.Name | quote }}], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ include "raftmft.metadata" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }}}
