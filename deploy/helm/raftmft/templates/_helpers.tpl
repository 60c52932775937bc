{{- define "raftmft.labels" -}}
{app.kubernetes.io/name: raftmft, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- define "raftmft.metadata" -}}
{name: {{ .Release.Name | quote }}, labels: {{ include "raftmft.labels" . }}}
{{- end }}

{{/*
Refuses the upgrade that introduces minDomains if the pods run on too few machines. The first replaced pod could stay
Pending, and the rollout would stop with one member down. Setting minHosts skips the check.
*/}}
{{- define "raftmft.checkPlacement" -}}
{{- if and (eq .Values.spreadOverHosts "DoNotSchedule") (not .Values.minHosts) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $constraints := dig "spec" "template" "spec" "topologySpreadConstraints" list $live }}
{{- if and $live (lt (first $constraints | default dict | dig "minDomains" 1 | int) 3) }}
{{- $hosts := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if and .spec.nodeName (regexMatch (printf "^%s-[0-9]+$" (regexQuoteMeta $.Release.Name)) .metadata.name) }}
{{- $hosts = append $hosts .spec.nodeName }}
{{- end }}
{{- end }}
{{- $count := len (uniq $hosts) }}
{{- if and (lt $count 3) (lt $count (len $hosts)) }}
{{- fail (printf "the pods share %d machine(s) and may not be schedulable on 3; set minHosts=%d to accept that, or minHosts=3 if they can move (docs/getting-started/containers.md)" $count $count) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Returns the FTP ports as YAML. It has defaults of its own, because `helm upgrade --reuse-values` omits those of a newer
chart.
*/}}
{{- define "raftmft.ftp" -}}
{{- $low := .Values.ftp.firstPassivePort | default 61000 | int }}
port: {{ dig "port" 21 .Values.ftp | int }}
implicitPort: {{ dig "implicitPort" 0 .Values.ftp | int }}
low: {{ $low }}
high: {{ add $low (.Values.ftp.passivePorts | default 20 | int) -1 }}
{{- end }}
