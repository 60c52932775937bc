{{/* Returns the container's variables for the panel and the certificates, as YAML list items. */}}
{{- define "raftmft.panelEnv" -}}
{{- if not (hasKey .Values.settings "admin_url") }}
- {name: RAFTMFT_SET_ADMIN_URL, value: "https://127.0.0.1:7480"}
- {name: RAFTMFT_ADMIN_TUNNEL, value: {{ include "raftmft.portForward" . | quote }}}
{{- end }}
- {name: RAFTMFT_CERTIFICATE_NAMES, value: {{ include "raftmft.certificateNames" . | quote }}}
{{- end }}

{{- define "raftmft.portForward" -}}
kubectl -n {{ .Release.Namespace }} port-forward service/{{ .Release.Name }}-members 7480
{{- end }}

{{/*
Returns the names of the Services and pods, and the user's own, separated by commas. The node replaces {member}, so the
list is the same for all pods, which keeps them in one certificate group, and scaling does not restart them.
*/}}
{{- define "raftmft.certificateNames" -}}
{{- $release := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $hosts := list $release (print $release "-members") (print "{member}." $release "-members") }}
{{- $names := .Values.certificateNames | default list }}
{{- if not (kindIs "slice" $names) }}
{{- fail "certificateNames must be a list: pass --set 'certificateNames={files.example,203.0.113.7}'" }}
{{- end }}
{{- range $names }}
{{- if not (regexMatch "^(([\\w-]|\\{member\\})+\\.?)+$|^[0-9A-Fa-f]*(:[0-9A-Fa-f.]*){2,}$" (toString .)) }}
{{- fail (printf "certificateNames: %q is not a DNS name or IP address; omit any scheme, port or wildcard" (toString .)) }}
{{- end }}
{{- end }}
{{- if (.Values.ftp | default dict).enabled }}
{{- $hosts = append $hosts "{member}-ftp" }}
{{- $names = append $names (print "{member}." .Values.ftp.domain) }}
{{- end }}
{{- range $hosts }}
{{- $service := print . "." $namespace ".svc" }}
{{- $names = concat $names (list . (print . "." $namespace) $service (print $service "." $.Values.clusterDomain)) }}
{{- end }}
{{- join "," $names }}
{{- end }}

{{- define "raftmft.panelNotes" -}}
To sign in to the control panel, run this and open the link:

  kubectl -n {{ .Release.Namespace }} exec {{ .Release.Name }}-0 -- raftmft admin invite NAME --role admin
{{- if not (hasKey .Values.settings "admin_url") }}
  {{ include "raftmft.portForward" . }}
{{- end }}
{{- end }}
