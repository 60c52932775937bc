{{- $https := .Values.https | default dict -}}
# The headless Service through which members find each other, even before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-members
  labels: {{ include "raftmft.labels" . }}
  annotations: {{ include "raftmft.texts" (list .Values.annotations) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "raftmft.labels" . }}
  ports:
    - {name: peer, port: 7400}
    - {name: admin, port: 7480}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "raftmft.labels" . }}
  annotations: {{ include "raftmft.texts" (list .Values.annotations .Values.service.annotations) }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: Local  # preserves client addresses for the audit log and for bans
  {{- end }}
  selector: {{ include "raftmft.labels" . }}
  ports:
    - {name: sftp, port: {{ .Values.service.port }}, targetPort: sftp}
    {{- if $https.enabled }}
    - {name: https, port: {{ $https.port | default 443 }}, targetPort: https}
    {{- end }}
