{{- range include "quorate.workers" . | fromJsonArray }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list $ .name (pick . "labels")) | nindent 2 }}
spec:
  {{- if and (eq .autoscaling.by "none") (not (kindIs "invalid" .replicas)) }}
  replicas: {{ .replicas }}
  {{- end }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      {{- if .pipeline }}
      # All old pods stop at once, or a new run would get results of the old scripts or image. Recreate would wait for a dead node.
      maxSurge: 0
      maxUnavailable: 100%
      {{- else }}
      maxSurge: 1
      {{- /* A new pod may need the device of an old one, such as a GPU. */}}
      maxUnavailable: {{ regexMatch "\"[^\"]+/" (toJson .resources) | ternary 1 0 }}
      {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "worker" "quorate.dev/settings" (include "quorate.workerSettings" (list $ .) | sha256sum) }}
      {{- if .pipeline }}
      {{- include "quorate.checkStageImage" (list $ .) }}
      {{- $annotations = merge $annotations (dict "quorate.dev/files" .pipeline.hash "quorate.dev/file-image" .fileImage) }}
      {{- end }}
      {{- $labels := merge (dict "quorate.dev/client" "work-queue") (.labels | default dict) }}
      {{- include "quorate.podMetadata" (list $ .name . $labels $annotations) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list $ .) | nindent 6 }}
      {{- with .serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      # Longer than QUORATE_SHUTDOWN_GRACE_MS, so that the worker can return unfinished jobs to the queue.
      terminationGracePeriodSeconds: {{ int64 .terminationGracePeriodSeconds }}
      {{- with .affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if not .hasQuorate }}
      initContainers:
        - name: install
          {{- include "quorate.tool" $ | nindent 10 }}
          args: [kubernetes, install, /opt/quorate]
          volumeMounts:
            - name: quorate
              mountPath: /opt/quorate
        {{- if .pipeline }}
        # Records the variables of the image for the commands. This container has no secrets.
        - name: environment
          {{- include "quorate.workerContainer" (list $ .) | nindent 10 }}
          args: [kubernetes, environment, /opt/quorate/environment]
          volumeMounts:
            - name: quorate
              mountPath: /opt/quorate
        {{- end }}
      {{- end }}
      containers:
        - name: worker
          {{- include "quorate.workerContainer" (list $ .) | nindent 10 }}
          args: {{ include "quorate.workerArgs" . }}
          envFrom:
            - configMapRef:
                name: {{ .name }}
            {{- with $.Values.bucketSecret }}
            - secretRef:
                name: {{ quote . }}
            {{- end }}
            {{- with .envFrom }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with concat (.env | default list) (.secretEnv | default list) }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: ops
              containerPort: 7172
          startupProbe:
            httpGet: { path: /startupz, port: ops }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          # A worker is ready while it is connected to the queue. An update stops if its new workers are rejected.
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 5
          volumeMounts:
            - name: work
              mountPath: {{ include "quorate.workMount" . }}
            - name: client
              mountPath: /run/quorate/client
              readOnly: true
            - name: tmp
              mountPath: /tmp
            {{- if not .hasQuorate }}
            - name: quorate
              mountPath: /opt/quorate
              readOnly: true
            {{- end }}
            {{- if .pipeline }}
            - name: pipeline
              mountPath: /etc/quorate/pipeline
              readOnly: true
            {{- end }}
            {{- if .sharedMemory }}
            - name: quorate-shm
              mountPath: /dev/shm
            {{- end }}
            {{- if $.Values.blobs.existingClaim }}
            - name: blobs
              mountPath: /blobs
            {{- end }}
            {{- with .volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: work
          emptyDir: {}
        - name: client
          {{- include "quorate.secretVolume" (list $ (printf "%s-work-queue" $.Release.Name) "client") | nindent 10 }}
        - name: tmp
          emptyDir: {}
        {{- if not .hasQuorate }}
        - name: quorate
          emptyDir: {}
        {{- end }}
        {{- with .pipeline }}
        - name: pipeline
          configMap:
            name: {{ .configMap }}
            items:
              - { key: pipeline, path: {{ quote .fileName }} }
              {{- range $key, $path := .scripts }}
              - { key: {{ $key }}, path: {{ quote $path }}, mode: 0555 }
              {{- end }}
        {{- end }}
        {{- with .sharedMemory }}
        - name: quorate-shm
          emptyDir: {{- toYaml . | nindent 12 }}
        {{- end }}
        {{- with $.Values.blobs.existingClaim }}
        - name: blobs
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- with .volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
