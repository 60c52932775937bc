{{/* Returns the values of `zones` with their defaults, as YAML. Without zones, the source is empty. */}}
{{- define "raftmft.zones" -}}
{{- $zones := .Values.zones | default dict }}
{{- $source := $zones.source | default "node" }}
{{- if not (has $source (list "node" "pod")) }}{{ fail "zones.source must be node or pod" }}{{ end }}
{{- if and $zones.enabled .Values.settings.zone }}{{ fail "zones.enabled conflicts with settings.zone; remove one of them" }}{{ end }}
source: {{ if $zones.enabled }}{{ $source }}{{ else }}""{{ end }}
label: {{ $zones.label | default "topology.kubernetes.io/zone" | quote }}
{{- end }}

{{/* Returns the container's variables for zones, as YAML list items. */}}
{{- define "raftmft.zoneEnv" -}}
{{- $zones := include "raftmft.zones" . | fromYaml }}
{{- if eq $zones.source "node" }}
- {name: RAFTMFT_ZONE_LABEL, value: {{ quote $zones.label }}}
- {name: RAFTMFT_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
{{- else if eq $zones.source "pod" }}
- {name: RAFTMFT_SET_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $zones.label }}']"}}}
- {name: RAFTMFT_SET_ENFORCE_ZONE, value: "true"}
{{- end }}
{{- end }}
