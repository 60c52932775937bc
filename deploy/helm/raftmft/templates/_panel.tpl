{{/* Returns the container's variables for the panel and its certificate, as YAML list items. */}}
{{- define "raftmft.panelEnv" -}}
{{- end }}
