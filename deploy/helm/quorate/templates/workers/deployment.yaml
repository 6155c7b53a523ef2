{{- range include "quorate.workers" . | fromJsonArray }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  {{- if and (eq .autoscaling.by "none") (not (kindIs "invalid" .replicas)) }}
  replicas: {{ .replicas }}
  {{- end }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      {{- /* A new pod may need the device of an old one, such as a GPU. */}}
      maxUnavailable: {{ regexMatch "\"[^\"]+/" (toJson .resources) | ternary 1 0 }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list $ .name) | nindent 8 }}
        quorate.dev/client: work-queue
      annotations:
        kubectl.kubernetes.io/default-container: worker
        quorate.dev/settings: {{ include "quorate.workerSettings" (list $ .) | sha256sum | quote }}
        {{- with .podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
      {{- end }}
      containers:
        - name: worker
          image: {{ .image }}
          command: [{{ ternary "/quorate" "/opt/quorate/quorate" .hasQuorate }}]
          {{- /* The command receives only the variables that --env names. QUORATE_… are settings of the worker. */}}
          {{- $passed := list }}
          {{- range .env }}
          {{- if not (hasPrefix "QUORATE_" .name) }}{{ $passed = append $passed (printf "--env=%s" .name) }}{{ end }}
          {{- end }}
          args: {{ concat (list "work" .queue "--slots" (toString .slots) "--work-dir" "/work/jobs") $passed .args (list "--") .command | toJson }}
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
          {{- with .env }}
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
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml .resources | nindent 12 }}
          {{- include "quorate.restricted" $ | nindent 10 }}
          volumeMounts:
            - name: work
              mountPath: /work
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
        {{- with $.Values.blobs.existingClaim }}
        - name: blobs
          persistentVolumeClaim:
            claimName: {{ quote . }}
        {{- end }}
        {{- with .volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
