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
  {{- if $it.postgres }}
  {{- include "quorate.postgresEnv" $it.values.postgres | nindent 2 }}
  {{- else }}
  - name: POD_NAME
    valueFrom:
      fieldRef:
        fieldPath: metadata.name
  # Each replica has a separate certificate with the name of its pod.
  - name: QUORATE_PEER_TLS_CERT
    value: /run/quorate/peer/$(POD_NAME).crt
  - name: QUORATE_PEER_TLS_KEY
    value: /run/quorate/peer/$(POD_NAME).key
  {{- end }}
  {{- with $it.values.env }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml $it.values.resources | nindent 2 }}
{{ include "quorate.containerSecurity" (list $root) }}
volumeMounts:
  - name: data
    mountPath: /var/lib/quorate
  - name: peer
    mountPath: /run/quorate/peer
    readOnly: true
  - name: api
    mountPath: /run/quorate/api
    readOnly: true
  {{- if include "quorate.postgresFiles" $it }}
  - name: postgres
    mountPath: /run/quorate/postgres
    readOnly: true
  {{- end }}
  {{- if and (eq $it.pattern "work-queue") $root.Values.blobs.existingClaim }}
  - name: blobs
    mountPath: /blobs
  {{- end }}
  {{- with include "quorate.extraMounts" $it.values }}{{ nindent 2 . }}{{ end }}
{{- end }}

{{- /* The template of the pods of a StatefulSet or a Deployment. Takes (list $ PATTERN). */}}
{{- define "quorate.replicaPod" -}}
{{- $root := index . 0 }}
{{- include "quorate.checkSameLog" . }}
{{- with index . 1 -}}
metadata:
  {{- $annotations := dict "kubectl.kubernetes.io/default-container" .pattern "quorate.dev/settings" (include "quorate.replicaSettings" (list $root .) | sha256sum) }}
  {{- include "quorate.podMetadata" (list $root .name .values dict $annotations) | nindent 2 }}
spec:
  {{- include "quorate.pod" (list $root .values) | nindent 2 }}
  serviceAccountName: {{ .name }}
  automountServiceAccountToken: {{ not .postgres }}
  terminationGracePeriodSeconds: {{ .values.terminationGracePeriodSeconds }}
  affinity:
    podAntiAffinity:
      # Two replicas on one host would fail together.
      {{- /* An update of a Deployment adds a pod first, which may find no host of its own. */}}
      {{- if and .values.separateHosts (not .postgres) }}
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
      {{- include "quorate.image" (list $root (include "quorate.toolImage" $root)) | nindent 6 }}
      args: [kubernetes, restore, {{ .pattern }}, {{ printf "--from=%s" .values.restore.from | quote }}]
      {{- include "quorate.replicaContainer" (list $root .) | nindent 6 }}
  {{- end }}
  containers:
    - name: {{ .pattern }}
      {{- include "quorate.image" (list $root .values.image) | nindent 6 }}
      {{- include "quorate.serve" (list $root .values.image .pattern) | nindent 6 }}
      ports:
        - name: api
          containerPort: {{ .api }}
        - name: ops
          containerPort: {{ .ops }}
        - name: peer
          containerPort: {{ .peer }}
      {{- include "quorate.probes" $root | nindent 6 }}
      {{- include "quorate.replicaContainer" (list $root .) | nindent 6 }}
  volumes:
    {{- if .postgres }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- with include "quorate.postgresFiles" . }}
    - name: postgres
      projected:
        defaultMode: 0440
        sources: {{- trim . | nindent 10 }}
    {{- end }}
    - name: peer
      {{- include "quorate.secretVolume" (list $root .name "peer") | nindent 6 }}
    - name: api
      {{- include "quorate.secretVolume" (list $root .name "api") | nindent 6 }}
    {{- if and (eq .pattern "work-queue") $root.Values.blobs.existingClaim }}
    - name: blobs
      persistentVolumeClaim:
        claimName: {{ quote $root.Values.blobs.existingClaim }}
    {{- end }}
    {{- with include "quorate.extraVolumes" (list .name .values) }}{{ nindent 4 . }}{{ end }}
{{- end }}
{{- end }}
