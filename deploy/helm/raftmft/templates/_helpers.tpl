{{- define "raftmft.labels" -}}
{app.kubernetes.io/name: raftmft, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- define "raftmft.metadata" -}}
{name: {{ .Release.Name | quote }}, labels: {{ include "raftmft.labels" . }}}
{{- end }}
