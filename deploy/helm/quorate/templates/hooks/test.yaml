{{- range include "quorate.replicated" . | fromJsonArray }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-test" .name)) | nindent 2 }}
    quorate.dev/client: {{ .pattern }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "quorate.jobPod" $ | nindent 2 }}
  automountServiceAccountToken: false
  containers:
    - name: test
      {{- include "quorate.tool" $ | nindent 6 }}
      args: [cluster, status]
      env: {{- include "quorate.clientEnv" . | nindent 8 }}
      volumeMounts:
        - { name: client, mountPath: /run/quorate/{{ .name }}, readOnly: true }
  volumes:
    - name: client
      {{- include "quorate.secretVolume" (list $ .name "client") | nindent 6 }}
{{- end }}
