{{- if eq (include "raftmft.zones" . | fromYaml).source "node" }}
{{- $name := printf "raftmft:%s:%s" .Release.Namespace .Release.Name }}
{{- $metadata := set (include "raftmft.metadata" . | fromYaml) "name" $name | toJson }}
# A starting pod reads the labels of its machine. Nodes have no namespace, so this needs a ClusterRole.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ $metadata }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
