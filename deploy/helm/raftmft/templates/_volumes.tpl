{{/* Returns the number of bytes in a quantity. Kubernetes stores 1024Gi as 1Ti, so the texts cannot be compared. */}}
{{- define "raftmft.bytes" -}}
{{- $text := include "raftmft.text" . }}
{{- $unit := regexFind "[A-Za-z]*$" $text }}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $bytes := mulf (trimSuffix $unit $text) (get $factors $unit | default 0) | int64 }}
{{- if le $bytes 0 }}{{ fail (printf "storage.size must be a size like 100Gi, not %s" $text) }}{{ end }}
{{- $bytes }}
{{- end }}

{{/* Refuses an upgrade that the existing volumes cannot follow, before Helm has changed anything. */}}
{{- define "raftmft.checkVolumes" -}}
{{- $page := "docs/getting-started/containers.md" }}
{{- $bytes := include "raftmft.bytes" .Values.storage.size }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- range dig "spec" "volumeClaimTemplates" list $live }}
{{- $size := .spec.resources.requests.storage }}
{{- $class := .spec.storageClassName | default "" }}
{{- if ne (include "raftmft.bytes" $size) $bytes }}
{{- fail (printf "Kubernetes cannot change storage.size of an existing StatefulSet; keep it at %s, or follow \"Grow the volumes\" in %s" $size $page) }}
{{- end }}
{{- if ne $class ($.Values.storage.className | default "") }}
{{- fail (printf "Kubernetes cannot change storage.className of an existing StatefulSet; keep it at %q, or follow \"Grow the volumes\" in %s" $class $page) }}
{{- end }}
{{- end }}
{{- $pod := dig "spec" "template" "spec" dict $live }}
{{- $owner := dig "securityContext" "runAsUser" "" $pod }}
{{- range $pod.containers }}
{{- if eq .name "raftmft" }}{{ $owner = dig "securityContext" "runAsUser" $owner . }}{{ end }}
{{- end }}
{{- $user := include "raftmft.user" . }}
{{- if and $owner $user (ne (int64 $owner) (int64 $user)) (not .Values.storage.changeOwner) }}
{{- fail (printf "the volumes belong to user %d, so user %s could not start the node; keep runAsUser, or set storage.changeOwner=true (%s)" (int64 $owner) $user $page) }}
{{- end }}
{{- end }}

{{/* Returns the init container that gives the data directory to the node's user, as a YAML list item. */}}
{{- define "raftmft.changeOwner" -}}
{{- if .Values.storage.changeOwner }}
{{- $user := include "raftmft.user" . | required "storage.changeOwner needs a user ID: set podSecurityContext.runAsUser" }}
- name: change-owner
  image: {{ quote .Values.image }}
  {{- with .Values.imagePullPolicy }}
  imagePullPolicy: {{ . }}
  {{- end }}
  command: [sh, -c, "if [ -d /data/member ]; then chown -hR {{ $user }} /data/member; fi"]
  securityContext:
    runAsNonRoot: false
    runAsUser: 0
    readOnlyRootFilesystem: true
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE]}
  resources: {{ toJson .Values.resources }}
  volumeMounts: [{name: data, mountPath: /data}]
{{- end }}
{{- end }}
