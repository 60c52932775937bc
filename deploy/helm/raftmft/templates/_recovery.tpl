{{/*
Returns the container's variables for recovery, as YAML list items. Maintenance mode is switched by a ConfigMap and not
by a value, because a rolling update cannot proceed without a quorum. See docs/recovery/containers.md.
*/}}
{{- define "raftmft.recoveryEnv" -}}
{{- if ne (toString .Values.clusterRecord) "false" }}
- {name: RAFTMFT_CLUSTER_RECORD, value: "configmap:{{ .Release.Name }}-cluster"}
{{- end }}
- {name: RAFTMFT_POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
- name: RAFTMFT_MAINTENANCE
  valueFrom: {configMapKeyRef: {name: {{ .Release.Name }}-maintenance, key: enabled, optional: true}}
{{- end }}
