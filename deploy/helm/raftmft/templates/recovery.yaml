# The nodes keep their cluster's ID in a ConfigMap that is not part of the release, so that it survives an uninstall.
# A pod that waits for an administrator says why in an event.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-recovery
  labels: {{ include "raftmft.labels" . }}
  annotations: {{ include "raftmft.texts" (list .Values.annotations) }}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Release.Name }}-cluster], verbs: [get, create, patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-recovery
  labels: {{ include "raftmft.labels" . }}
  annotations: {{ include "raftmft.texts" (list .Values.annotations) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-recovery}
subjects:
  - {kind: ServiceAccount, name: {{ .Release.Name | quote }}, namespace: {{ .Release.Namespace | quote }}}
