{{/*
Returns the container's variables as YAML list items. If a name occurs twice, the last definition applies, so extraEnv
overrides the chart. Server-side apply would reject the duplicate.
*/}}
{{- define "raftmft.env" -}}
{{- $own := include "raftmft.ownEnv" . | fromYamlArray }}
{{- if kindIs "string" (first $own) }}{{ fail (printf "a value is not valid in a variable: %s" (first $own)) }}{{ end }}
{{- $names := list }}
{{- $variables := dict }}
{{- range concat $own (include "raftmft.extraEnv" . | fromYamlArray) }}
{{- $names = append $names .name }}
{{- $_ := set $variables .name . }}
{{- end }}
{{- range uniq $names }}
- {{ toJson (get $variables .) }}
{{- end }}
{{- end }}

{{/* Returns extraEnv with numbers and Booleans as text, which Kubernetes requires. */}}
{{- define "raftmft.extraEnv" -}}
{{- range .Values.extraEnv }}
{{- if not (and (kindIs "slice" $.Values.extraEnv) (kindIs "map" .) .name) }}
{{- fail "extraEnv must be a list like [{name: TZ, value: UTC}]" }}
{{- end }}
{{- if kindIs "invalid" .value }}
- {{ toJson . }}
{{- else }}
- {{ toJson (set (deepCopy .) "value" (include "raftmft.text" .value)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "raftmft.ownEnv" -}}
{{- $https := .Values.https | default dict }}
{{- $ftp := .Values.ftp | default dict }}
{{- $user := include "raftmft.user" . }}
- {name: RAFTMFT_PEERS, value: "{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"}
- {name: RAFTMFT_CLUSTER_NAME, value: {{ .Release.Name | quote }}}
- {name: RAFTMFT_JOIN_SECRET_FILE, value: /run/raftmft/secret}
{{- range $key, $value := .Values.settings }}
{{- if not (kindIs "invalid" $value) }}
- {name: RAFTMFT_SET_{{ upper $key }}, value: {{ include "raftmft.text" $value | quote }}}
{{- end }}
{{- end }}
{{- if and .Values.settings.commands (not .Values.settings.command_user) $user }}
- {name: RAFTMFT_SET_COMMAND_USER, value: "{{ $user }}"}  # the node cannot switch users
{{- end }}
{{- if $https.enabled }}
- {name: RAFTMFT_SET_HTTPS_PORT, value: "8443"}
{{- end }}
{{- if $ftp.enabled }}
{{- $settings := include "raftmft.ftp" . | fromYaml }}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: RAFTMFT_SET_FTP_PORT, value: "{{ if $settings.port }}2121{{ else }}0{{ end }}"}
- {name: RAFTMFT_SET_FTP_IMPLICIT_PORT, value: "{{ if $settings.implicitPort }}9990{{ else }}0{{ end }}"}
- {name: RAFTMFT_SET_FTP_PASSIVE_PORTS, value: "{{ int $settings.low }}-{{ int $settings.high }}"}
- {name: RAFTMFT_SET_FTP_ADVERTISE, value: "$(POD_NAME).{{ required "ftp.domain is required with ftp.enabled: pass --set ftp.domain=NAME; see docs/operations/ftps.md" $ftp.domain }}"}
{{- end }}
{{- if include "raftmft.certificateSecret" . }}
- {name: RAFTMFT_SET_HTTPS_CERTIFICATE, value: /run/raftmft-https/tls.crt}
- {name: RAFTMFT_SET_HTTPS_KEY, value: /run/raftmft-https/tls.key}
{{- end }}
{{- include "raftmft.zoneEnv" . | trim | nindent 0 }}
{{- include "raftmft.panelEnv" . | trim | nindent 0 }}
{{- include "raftmft.autoscalingEnv" . | trim | nindent 0 }}
{{- include "raftmft.recoveryEnv" . | trim | nindent 0 }}
{{- end }}
