{{/*
Returns the number of pods. With autoscaling, this is the StatefulSet's current number: omitting spec.replicas would
reset it to 1, and a fixed number would override the autoscaler. `lookup` returns nothing on a first install and under
`helm template`, in which case .Values.replicas is used.
*/}}
{{- define "raftmft.replicas" -}}
{{- $live := 0 }}
{{- if .Values.autoscaling.enabled }}
{{- $live = lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 | int }}
{{- end }}
{{- ternary $live (int .Values.replicas) (ge $live 3) }}
{{- end }}

{{/* Returns the container's variables for autoscaling, as YAML list items. */}}
{{- define "raftmft.autoscalingEnv" -}}
{{- end }}

{{/* Returns the StatefulSet's field `replicas`, or nothing if it is omitted. */}}
{{- define "raftmft.replicasField" -}}
{{- if not (and .Values.autoscaling.enabled .Values.autoscaling.omitReplicas) }}
replicas: {{ include "raftmft.replicas" . }}
{{- end }}
{{- end }}

{{/* Returns the StatefulSet's annotations for autoscaling, as YAML. */}}
{{- define "raftmft.autoscalingAnnotations" -}}
{{- end }}
