{{- define "raftmft.labels" -}}
{app.kubernetes.io/name: raftmft, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
{{- end }}

{{- define "raftmft.metadata" -}}
{name: {{ .Release.Name | quote }}, labels: {{ include "raftmft.labels" . }}, annotations: {{ include "raftmft.texts" (list .Values.annotations) }}}
{{- end }}

{{- define "raftmft.accountMetadata" -}}
{{- $annotations := list .Values.annotations (.Values.serviceAccount | default dict).annotations -}}
{name: {{ .Release.Name | quote }}, labels: {{ include "raftmft.labels" . }}, annotations: {{ include "raftmft.texts" $annotations }}}
{{- end }}

{{/* Returns a value as text. Helm reads the numbers in a values file as floats, and would print 1000000 as 1e+06. */}}
{{- define "raftmft.text" -}}
{{ if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* Merges a list of maps into labels or annotations, as JSON. Later maps take precedence, and null removes a key. */}}
{{- define "raftmft.texts" -}}
{{- $merged := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $merged $key }}
{{- else }}{{ $_ := set $merged $key (include "raftmft.text" $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $merged }}
{{- end }}

{{/* Takes a list of two maps, and returns the first as JSON, with each key that the second has replaced or removed. */}}
{{- define "raftmft.override" -}}
{{- $merged := first . }}
{{- range $key, $value := last . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $merged $key }}{{ else }}{{ $_ := set $merged $key $value }}{{ end }}
{{- end }}
{{- toJson $merged }}
{{- end }}

{{/*
The security contexts have their defaults here, so that `helm upgrade --reuse-values` with one new key keeps the others.
Without OnRootMismatch, every start would make the key files group-readable.
*/}}
{{- define "raftmft.podSecurityContext" -}}
{{- $defaults := fromYaml "{runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}" }}
{{- if not .Values.platformAssignsUser }}
{{- $defaults = merge $defaults (dict "runAsUser" 10022 "runAsGroup" 10022 "fsGroup" 10022) }}
{{- end }}
{{- include "raftmft.override" (list $defaults .Values.podSecurityContext) }}
{{- end }}

{{- define "raftmft.securityContext" -}}
{{- $defaults := fromYaml "{readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}" }}
{{- include "raftmft.override" (list $defaults .Values.securityContext) }}
{{- end }}

{{/* Returns the user ID of the node, or nothing if the platform assigns it. */}}
{{- define "raftmft.user" -}}
{{- $context := merge (include "raftmft.securityContext" . | fromYaml) (include "raftmft.podSecurityContext" . | fromYaml) }}
{{- if hasKey $context "runAsUser" }}{{ int64 $context.runAsUser }}{{ end }}
{{- end }}

{{/* Returns the name of the Secret with the certificate for HTTPS and FTPS, or nothing if none is used. */}}
{{- define "raftmft.certificateSecret" -}}
{{- $https := .Values.https | default dict }}
{{- if or $https.enabled (.Values.ftp | default dict).enabled }}{{ $https.certificateSecret | default "" }}{{ end }}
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
