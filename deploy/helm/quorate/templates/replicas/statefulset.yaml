{{- /* The part that the replica and its restore share. Takes (list $ PATTERN). */}}
{{- define "quorate.replicaContainer" -}}
{{- $root := index . 0 }}{{ $it := index . 1 -}}
envFrom:
  - configMapRef:
      name: {{ $it.name }}
  {{- with $root.Values.bucketSecret }}
  - secretRef:
      name: {{ quote . }}
  {{- end }}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  # Each replica has a separate certificate with the name of its pod.
  - name: QUORATE_PEER_TLS_CERT
    value: /run/quorate/peer/$(POD_NAME).crt
  - name: QUORATE_PEER_TLS_KEY
    value: /run/quorate/peer/$(POD_NAME).key
  {{- with $it.values.env }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml $it.values.resources | nindent 2 }}
{{ include "quorate.restricted" $root }}
volumeMounts:
  - name: data
    mountPath: /var/lib/quorate
  - name: peer
    mountPath: /run/quorate/peer
    readOnly: true
  - name: api
    mountPath: /run/quorate/api
    readOnly: true
  {{- if and (eq $it.pattern "work-queue") $root.Values.blobs.existingClaim }}
  - name: blobs
    mountPath: /blobs
  {{- end }}
{{- end }}

{{- range include "quorate.replicated" . | fromJsonArray }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  serviceName: {{ .name }}-peers
  replicas: {{ .values.replicas }}
  # Starts all replicas at once. A replica is ready only if a majority is running, so an ordered start would never end.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list $ .name) | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: {{ .pattern }}
        quorate.dev/settings: {{ include "quorate.replicaSettings" (list $ .) | sha256sum | quote }}
        {{- with .values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "quorate.pod" (list $ .values) | nindent 6 }}
      serviceAccountName: {{ .name }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: {{ .values.terminationGracePeriodSeconds }}
      affinity:
        podAntiAffinity:
          # Two replicas on one host would fail together.
          {{- if .values.separateHosts }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: {{ .name }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: {{ .name }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .name }}
      {{- if .values.restore.from }}
      initContainers:
        - name: restore
          {{- include "quorate.image" (list $ "quorate/quorate") | nindent 10 }}
          args: [kubernetes, restore, {{ .pattern }}, {{ printf "--from=%s" .values.restore.from | quote }}]
          {{- include "quorate.replicaContainer" (list $ .) | nindent 10 }}
      {{- end }}
      containers:
        - name: {{ .pattern }}
          {{- include "quorate.image" (list $ .values.image) | nindent 10 }}
          {{- include "quorate.serve" (list .values.image .pattern) | nindent 10 }}
          ports:
            - name: api
              containerPort: {{ .api }}
            - name: ops
              containerPort: {{ .ops }}
            - name: peer
              containerPort: {{ .peer }}
          {{- include "quorate.probes" $ | nindent 10 }}
          {{- include "quorate.replicaContainer" (list $ .) | nindent 10 }}
      volumes:
        - name: peer
          {{- include "quorate.secretVolume" (list $ .name "peer") | nindent 10 }}
        - name: api
          {{- include "quorate.secretVolume" (list $ .name "api") | nindent 10 }}
        {{- if and (eq .pattern "work-queue") $.Values.blobs.existingClaim }}
        - name: blobs
          persistentVolumeClaim:
            claimName: {{ quote $.Values.blobs.existingClaim }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .values.storage.size }}
{{- end }}
