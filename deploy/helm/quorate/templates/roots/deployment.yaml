{{- if .Values.scatterGather.enabled }}
{{- $name := printf "%s-scatter-gather" .Release.Name }}{{ $values := .Values.scatterGather }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list . $name) | nindent 2 }}
spec:
  {{- if not (kindIs "invalid" $values.replicas) }}
  replicas: {{ $values.replicas }}
  {{- end }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  template:
    metadata:
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "scatter-gather" "quorate.dev/settings" (include "quorate.rootSettings" . | sha256sum) }}
      {{- include "quorate.podMetadata" (list . $name $values dict $annotations) | nindent 6 }}
    spec:
      {{- include "quorate.pod" (list . $values) | nindent 6 }}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
      containers:
        - name: scatter-gather
          {{- include "quorate.image" (list . $values.image) | nindent 10 }}
          {{- include "quorate.serve" (list . $values.image "scatter-gather") | nindent 10 }}
          envFrom:
            - configMapRef:
                name: {{ $name }}
          {{- if or $values.env $values.leafTokenSecret }}
          env:
            {{- if $values.leafTokenSecret }}
            - { name: QUORATE_SERVERS_TOKEN_FILE, value: /run/quorate/leaf/token }
            {{- end }}
            {{- with $values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          ports:
            - name: api
              containerPort: 7073
            - name: ops
              containerPort: 7173
          {{- include "quorate.probes" . | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml $values.resources | nindent 12 }}
          {{- include "quorate.containerSecurity" (list .) | nindent 10 }}
          volumeMounts:
            - name: fanouts
              mountPath: /etc/quorate
              readOnly: true
            - name: api
              mountPath: /run/quorate/api
              readOnly: true
            {{- if $values.leafTokenSecret }}
            - name: leaf
              mountPath: /run/quorate/leaf
              readOnly: true
            {{- end }}
            {{- with include "quorate.extraMounts" $values }}{{ nindent 12 . }}{{ end }}
      volumes:
        - name: fanouts
          configMap:
            name: {{ .Release.Name }}-fanouts
        - name: api
          {{- include "quorate.secretVolume" (list . $name "api") | nindent 10 }}
        {{- with $values.leafTokenSecret }}
        - name: leaf
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- with include "quorate.extraVolumes" (list $name $values) }}{{ nindent 8 . }}{{ end }}
{{- end }}
