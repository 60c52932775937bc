{{- if lt (int .Values.replicas) 3 }}{{ fail "replicas must be 3 or more, because a smaller cluster tolerates no failure" }}{{ end }}
{{- include "raftmft.checkPlacement" . }}
{{- include "raftmft.checkVolumes" . }}
{{- $https := .Values.https | default dict }}
{{- $hasCertificate := include "raftmft.certificateSecret" . }}
{{- $labels := include "raftmft.labels" . | fromYaml }}
{{- range keys $labels }}
{{- if hasKey ($.Values.podLabels | default dict) . }}{{ fail (printf "podLabels must not set %s, which selects the pods" .) }}{{ end }}
{{- end }}
{{- $annotations := dict "prometheus.io/scrape" true "prometheus.io/port" 7480 "prometheus.io/scheme" "https" "kubectl.kubernetes.io/default-container" "raftmft" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{ include "raftmft.labels" . }}
  annotations: {{ include "raftmft.texts" (list .Values.annotations (include "raftmft.autoscalingAnnotations" . | fromYaml)) }}
spec:
  serviceName: {{ .Release.Name }}-members
  {{- include "raftmft.replicasField" . | trim | nindent 2 }}
  # Pods must start in parallel, because none is ready until a majority is running. Updates still replace one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "raftmft.labels" . }}
  template:
    metadata:
      labels: {{ include "raftmft.texts" (list $labels .Values.podLabels) }}
      annotations: {{ include "raftmft.texts" (list $annotations .Values.podAnnotations) }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      enableServiceLinks: false
      # Allows for the preStop hook, draining and shutdown. A pod that is not needed stops when its last session ends.
      terminationGracePeriodSeconds: {{ add .Values.leaveTimeoutSeconds .Values.settings.stop_notice_s .Values.settings.drain_timeout_s 40 }}
      securityContext: {{ include "raftmft.podSecurityContext" . }}
      # Without nodeTaintsPolicy, a control plane counts as a machine with no pod, and no other may get a second one.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          nodeTaintsPolicy: Honor
          whenUnsatisfiable: {{ .Values.spreadOverHosts }}
          {{- if eq .Values.spreadOverHosts "DoNotSchedule" }}
          # Without this, the skew is measured only over the machines that exist, so all pods could share a single one.
          minDomains: {{ .Values.minHosts | default 3 | int }}
          {{- end }}
          labelSelector:
            matchLabels: {{ include "raftmft.labels" . }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          nodeTaintsPolicy: Honor
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ include "raftmft.labels" . }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- if or .Values.storage.changeOwner .Values.initContainers }}
      initContainers:
        {{- include "raftmft.changeOwner" . | trim | nindent 8 }}
        {{- range .Values.initContainers }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
      containers:
        - name: raftmft
          image: {{ required "image is required: pass --set image=NAME; see docs/getting-started/containers.md" .Values.image | quote }}
          {{- with .Values.imagePullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: [node, --auto]
          env:
            {{- include "raftmft.env" . | trim | nindent 12 }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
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
          # The node's own watchdog acts after two minutes, and logs the stacks. This probe covers what it misses.
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 15
            # A hung node answers neither the preStop hook nor SIGTERM, and would use up the pod's whole grace period.
            terminationGracePeriodSeconds: 20
          lifecycle:
            preStop:
              exec:
                command: [raftmft, pre-stop, --timeout, "{{ int .Values.leaveTimeoutSeconds }}"]
          securityContext: {{ include "raftmft.securityContext" . }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: secret, mountPath: /run/raftmft, readOnly: true}
            {{- if $hasCertificate }}
            - {name: https, mountPath: /run/raftmft-https, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        {{- if $hasCertificate }}
        - {name: https, secret: {secretName: {{ quote $https.certificateSecret }}, defaultMode: 288}}
        {{- end }}
        - {name: tmp, emptyDir: {}}
        - name: secret
          secret:
            secretName: {{ required "joinSecret is required: pass --set joinSecret=NAME; see docs/getting-started/containers.md" .Values.joinSecret | quote }}
            defaultMode: 288  # 0440
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size | quote }}}
