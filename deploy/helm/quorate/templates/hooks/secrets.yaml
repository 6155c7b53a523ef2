{{- if and (ne .Values.tls.source "existing") (include "quorate.patterns" . | fromJsonArray) }}
# No release owns the Secrets, so they stay the same in each rendering, and remain after an uninstall, like the volumes.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-secrets" .Release.Name)) | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "quorate.secretsJob" (list . (printf "%s-hooks" .Release.Name)) | nindent 2 }}
{{- end }}
