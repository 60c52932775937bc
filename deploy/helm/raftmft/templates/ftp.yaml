{{- if (.Values.ftp | default dict).enabled }}
{{- $ftp := include "raftmft.ftp" . | fromYaml }}
{{- $pods := ternary (max .Values.autoscaling.maxReplicas .Values.replicas) .Values.replicas .Values.autoscaling.enabled }}
{{- range $number := until (int $pods) }}
---
# One Service for each pod, because a session's data connections must reach the pod that has its control connection.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $number }}-ftp
  labels: {{ include "raftmft.labels" $ }}
  annotations: {{ include "raftmft.texts" (list $.Values.annotations $.Values.ftp.annotations) }}
spec:
  type: {{ $.Values.service.type }}
  {{- if ne $.Values.service.type "ClusterIP" }}
  externalTrafficPolicy: Local  # a data connection is accepted only from the address of its control connection
  {{- end }}
  publishNotReadyAddresses: true  # a session on a stopping pod still opens data connections
  selector: {statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ $number }}}
  ports:
    {{- if $ftp.port }}
    - {name: ftp, port: {{ int $ftp.port }}, targetPort: 2121}
    {{- end }}
    {{- if $ftp.implicitPort }}
    - {name: ftps, port: {{ int $ftp.implicitPort }}, targetPort: 9990}
    {{- end }}
    {{- range $port := untilStep (int $ftp.low) (int (add1 $ftp.high)) 1 }}
    - {name: passive-{{ $port }}, port: {{ $port }}}
    {{- end }}
{{- end }}
{{- end }}
