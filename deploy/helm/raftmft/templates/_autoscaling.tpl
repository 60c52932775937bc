{{/*
With autoscaling, Helm must leave spec.replicas alone. A revision that contains the field would restore its number on a
rollback, so the field is omitted wherever that is safe. Omitting it is not safe if the previous revision has it, because
Kubernetes then resets it to 1. The hook in handover.yaml prevents that for a server-side apply. Other releases keep the
field, with the current number of pods.
*/}}

{{/* Returns "true" if `lookup` works. A list is not empty even without items, except under `helm template`. */}}
{{- define "raftmft.isOnline" -}}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* Returns "builtin", "hpa", or nothing if autoscaling is off. */}}
{{- define "raftmft.autoscaler" -}}
{{- if .Values.autoscaling.enabled }}
{{- $controller := .Values.autoscaling.controller | default "auto" }}
{{- if not (has $controller (list "auto" "builtin" "hpa")) }}
{{- fail "autoscaling.controller must be auto, builtin or hpa" }}
{{- else if ne $controller "auto" }}{{ $controller }}
{{- else if include "raftmft.isOnline" . }}
{{- lookup "autoscaling/v2" "HorizontalPodAutoscaler" .Release.Namespace .Release.Name | empty | ternary "builtin" "hpa" }}
{{- else }}
{{- $apis := .Capabilities.APIVersions }}
{{- or ($apis.Has "custom.metrics.k8s.io/v1beta1") ($apis.Has "custom.metrics.k8s.io/v1beta2") | ternary "hpa" "builtin" }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Returns the current number of pods, or 0. Growing the volumes deletes the StatefulSet but not its pods, which are then
counted instead.
*/}}
{{- define "raftmft.liveReplicas" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $count := dig "spec" "replicas" 0 $live }}
{{- if not $live }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if and (not .metadata.deletionTimestamp) (regexMatch (printf "^%s-[0-9]+$" (regexQuoteMeta $.Release.Name)) .metadata.name) }}
{{- $count = max $count (splitList "-" .metadata.name | last | add1) }}
{{- end }}
{{- end }}
{{- end }}
{{- int $count }}
{{- end }}

{{/* Returns "true" if the StatefulSet is rendered without spec.replicas. */}}
{{- define "raftmft.omitsReplicas" -}}
{{- if and .Values.autoscaling.enabled (or .Values.autoscaling.omitReplicas (include "raftmft.isOnline" .)) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $isNew := and (not $live) (eq (include "raftmft.liveReplicas" .) "0") }}
{{- $isSafe := or .Values.autoscaling.omitReplicas $isNew (dig "metadata" "annotations" "raftmft/replicas" "" $live) }}
{{- range dig "metadata" "managedFields" list $live }}
{{- if and (eq .operation "Apply") (hasKey (dig "fieldsV1" "f:spec" dict .) "f:selector") (include "raftmft.isHelm4" $) }}
{{- $isSafe = true }}
{{- end }}
{{- end }}
{{- /* Pod 0 raises the default of one pod only in the first generation, so an upgrade before it has run must do that. */}}
{{- $isUnstarted := and (eq (dig "metadata" "generation" 0 $live | int) 1) (eq (dig "spec" "replicas" 0 $live | int) 1) }}
{{- if and $isSafe (not $isUnstarted) }}true{{ end }}
{{- end }}
{{- end }}

{{- define "raftmft.isHelm4" -}}
{{- if not (hasPrefix "v3." .Capabilities.HelmVersion.Version) }}true{{ end }}
{{- end }}

{{/* Returns the StatefulSet's field `replicas`, or nothing if it is omitted. */}}
{{- define "raftmft.replicasField" -}}
{{- if not (include "raftmft.omitsReplicas" .) }}
{{- $live := 0 }}
{{- if .Values.autoscaling.enabled }}{{ $live = include "raftmft.liveReplicas" . | int }}{{ end }}
replicas: {{ ternary $live (int .Values.replicas) (ge $live 3) }}
{{- end }}
{{- end }}

{{/*
Returns the StatefulSet's annotations for autoscaling, as YAML. The windows have defaults of their own, because
`helm upgrade --reuse-values` omits those of a newer chart.
*/}}
{{- define "raftmft.autoscalingAnnotations" -}}
{{- if include "raftmft.omitsReplicas" . }}
raftmft/replicas: omitted
{{- end }}
{{- if eq (include "raftmft.autoscaler" .) "builtin" }}
{{- $policy := dict "minReplicas" (int .Values.replicas) }}
{{- range $key, $default := dict "maxReplicas" 7 "sessionsPerMember" 200 "scaleUpSeconds" 30 "scaleDownSeconds" 900 }}
{{- $text := include "raftmft.text" (dig $key $default $.Values.autoscaling) }}
{{- if not (regexMatch "^[1-9][0-9]*$" $text) }}
{{- fail (printf "autoscaling.%s must be a whole number of at least 1, not %s" $key $text) }}
{{- end }}
{{- $_ := set $policy $key (int $text) }}
{{- end }}
{{- if lt $policy.maxReplicas $policy.minReplicas }}
{{- fail "autoscaling.maxReplicas must not be less than replicas" }}
{{- end }}
raftmft/autoscaler: {{ toJson $policy | quote }}
{{- end }}
{{- end }}

{{/* Returns the container's variables for autoscaling, as YAML list items. */}}
{{- define "raftmft.autoscalingEnv" -}}
{{- if eq (include "raftmft.autoscaler" .) "builtin" }}
- {name: RAFTMFT_AUTOSCALER, value: "true"}
{{- end }}
{{- end }}
