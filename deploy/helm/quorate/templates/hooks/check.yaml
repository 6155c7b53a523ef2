{{- if .Values.checkBeforeUpgrade }}
{{- range include "quorate.raft" . | fromJsonArray }}
---
# A rolling update would stop a pod even if the majority depends on it. Argo CD also runs this hook before the first sync.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-is-healthy" .name)) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "quorate.podLabels" (list $ (printf "%s-is-healthy" .name)) | nindent 8 }}
        quorate.dev/client: {{ .pattern }}
    spec:
      {{- include "quorate.jobPod" $ | nindent 6 }}
      serviceAccountName: {{ $.Release.Name }}-hooks
      automountServiceAccountToken: true
      containers:
        - name: {{ .pattern }}
          {{- include "quorate.tool" $ | nindent 10 }}
          args: [kubernetes, check, {{ .name }}]
          env: {{- include "quorate.clientEnv" . | nindent 12 }}
          volumeMounts:
            - { name: {{ .pattern }}, mountPath: /run/quorate/{{ .name }}, readOnly: true }
      volumes:
        - name: {{ .pattern }}
          {{- include "quorate.secretVolume" (list $ .name "client" "optional") | nindent 10 }}
{{- end }}
{{- end }}
