{{- if lt (int .Values.replicas) 3 }}{{ fail "replicas must be 3 or more, because a smaller cluster tolerates no failure" }}{{ end }}
{{- include "raftmft.checkPlacement" . }}
{{- $https := .Values.https | default dict }}
{{- $ftp := .Values.ftp | default dict }}
{{- $hasCertificate := and (or $https.enabled $ftp.enabled) $https.certificateSecret }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{ include "raftmft.metadata" . }}
spec:
  serviceName: {{ .Release.Name }}-members
  {{- if not (and .Values.autoscaling.enabled .Values.autoscaling.omitReplicas) }}
  replicas: {{ include "raftmft.replicas" . }}
  {{- end }}
  # Pods must start in parallel, because none is ready until a majority is running. Updates still replace one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "raftmft.labels" . }}
  template:
    metadata:
      labels: {{ include "raftmft.labels" . }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7480", prometheus.io/scheme: https}
    spec:
      serviceAccountName: {{ .Release.Name }}
      enableServiceLinks: false
      # Allows for the preStop hook, draining and shutdown. A pod that is not needed stops when its last session ends.
      terminationGracePeriodSeconds: {{ add .Values.leaveTimeoutSeconds .Values.settings.stop_notice_s .Values.settings.drain_timeout_s 40 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10022
        runAsGroup: 10022
        fsGroup: 10022
        fsGroupChangePolicy: OnRootMismatch  # otherwise every start makes the key files group-readable
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spreadOverHosts }}
          {{- if eq .Values.spreadOverHosts "DoNotSchedule" }}
          # Without this, the skew is measured only over the machines that exist, so all pods could share a single one.
          minDomains: {{ .Values.minHosts | default 3 | int }}
          {{- end }}
          labelSelector:
            matchLabels: {{ include "raftmft.labels" . }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "raftmft.labels" . }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: raftmft
          image: {{ required "image is required: pass --set image=NAME; see docs/getting-started/containers.md" .Values.image | quote }}
          args: [node, --auto]
          env:
            - {name: RAFTMFT_PEERS, value: "{{ .Release.Name }}-members.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"}
            - {name: RAFTMFT_CLUSTER_NAME, value: {{ .Release.Name | quote }}}
            - {name: RAFTMFT_JOIN_SECRET_FILE, value: /run/raftmft/secret}
            {{- range $key, $value := .Values.settings }}
            - {name: RAFTMFT_SET_{{ upper $key }}, value: {{ ternary (toJson $value) $value (kindIs "slice" $value) | quote }}}
            {{- end }}
            {{- if and .Values.settings.commands (not .Values.settings.command_user) }}
            - {name: RAFTMFT_SET_COMMAND_USER, value: "10022"}  # same as runAsUser; the node cannot switch users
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
            {{- if $hasCertificate }}
            - {name: RAFTMFT_SET_HTTPS_CERTIFICATE, value: /run/raftmft-https/tls.crt}
            - {name: RAFTMFT_SET_HTTPS_KEY, value: /run/raftmft-https/tls.key}
            {{- end }}
            {{- include "raftmft.panelEnv" . | trim | nindent 12 }}
            {{- include "raftmft.autoscalingEnv" . | trim | nindent 12 }}
            {{- include "raftmft.recoveryEnv" . | trim | nindent 12 }}
          ports:
            - {name: sftp, containerPort: 2222}
            - {name: peer, containerPort: 7400}
            - {name: admin, containerPort: 7480}
            {{- if $https.enabled }}
            - {name: https, containerPort: 8443}
            {{- end }}
          # An update proceeds to the next pod only after this one has caught up. The probe allows up to a day for that.
          startupProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 28800
          readinessProbe:
            httpGet: {path: /servingz, port: admin, scheme: HTTPS}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 9
          lifecycle:
            preStop:
              exec:
                command: [raftmft, pre-stop, --timeout, "{{ int .Values.leaveTimeoutSeconds }}"]
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: secret, mountPath: /run/raftmft, readOnly: true}
            {{- if $hasCertificate }}
            - {name: https, mountPath: /run/raftmft-https, readOnly: true}
            {{- end }}
            {{- include "raftmft.recoveryMounts" . | trim | nindent 12 }}
      volumes:
        {{- if $hasCertificate }}
        - {name: https, secret: {secretName: {{ quote $https.certificateSecret }}, defaultMode: 288}}
        {{- end }}
        - {name: tmp, emptyDir: {}}
        - name: secret
          secret:
            secretName: {{ required "joinSecret is required: pass --set joinSecret=NAME; see docs/getting-started/containers.md" .Values.joinSecret | quote }}
            defaultMode: 288  # 0440
        {{- include "raftmft.recoveryVolumes" . | trim | nindent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size | quote }}}
