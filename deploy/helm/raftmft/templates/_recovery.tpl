{{/* Returns the container's variables for recovery, as YAML list items. */}}
{{- define "raftmft.recoveryEnv" -}}
{{- end }}

{{/* Returns the container's mounts for recovery, as YAML list items. */}}
{{- define "raftmft.recoveryMounts" -}}
{{- end }}

{{/* Returns the pod's volumes for recovery, as YAML list items. */}}
{{- define "raftmft.recoveryVolumes" -}}
{{- end }}
