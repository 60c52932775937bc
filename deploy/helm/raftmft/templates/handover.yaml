{{- /*
The hook that hands spec.replicas over between Helm and an autoscaler; see files/pre_apply.py. An upgrade runs it only if
the field has the wrong owner. A rollback runs the hooks of its target revision, which cannot know that in advance.
*/}}
{{- $omits := include "raftmft.omitsReplicas" . }}
{{- if and (or $omits (include "raftmft.isHelm4" .)) (include "raftmft.isOnline" .) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $isDue := and $omits $live (not (dig "metadata" "annotations" "raftmft/replicas" "" $live)) }}
{{- range dig "metadata" "managedFields" list $live }}
{{- $fields := dig "fieldsV1" "f:spec" dict . }}
{{- $isAutoscaler := has .manager (list "raftmft-autoscaler" "kube-controller-manager") }}
{{- if and (hasKey $fields "f:replicas") (ternary (hasKey $fields "f:selector") $isAutoscaler (not (empty $omits))) }}
{{- $isDue = true }}
{{- end }}
{{- end }}
{{- $name := printf "%s-handover" .Release.Name }}
{{- $hook := dict "helm.sh/hook" (ternary "pre-upgrade,pre-rollback" "pre-rollback" (not (empty $isDue))) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := dict "name" $name "labels" (include "raftmft.labels" . | fromYaml) "annotations" $hook }}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $metadata }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name | quote }}], verbs: [get, patch]}
  - {apiGroups: [batch], resources: [jobs], resourceNames: [{{ quote $name }}], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ .Release.Namespace | quote }}}
---
{{- $_ := set $hook "helm.sh/hook-weight" "1" }}
{{- $_ = set $hook "helm.sh/hook-output-log-policy" "hook-failed" }}
apiVersion: batch/v1
kind: Job
metadata: {{ toJson $metadata }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      # Without the labels by which the Services select the members. A proxy of a service mesh would never exit.
      labels: {{ include "raftmft.texts" (list .Values.podLabels (dict "sidecar.istio.io/inject" "false")) }}
      annotations: {linkerd.io/inject: disabled}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ quote $name }}
      enableServiceLinks: false
      securityContext: {{ include "raftmft.podSecurityContext" . }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: handover
          image: {{ quote .Values.image }}
          {{- with .Values.imagePullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          command: [/opt/raftmft/bin/python, -I, -c, {{ .Files.Get "files/pre_apply.py" | toJson }}]
          args: [{{ if not $omits }}set{{ else if .Values.autoscaling.omitReplicas }}trust{{ else }}omit{{ end }}, {{ quote .Release.Name }}, {{ quote $name }}]
          securityContext: {{ include "raftmft.securityContext" . }}
          resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {cpu: "1", memory: 128Mi}}
{{- end }}
