{{- if and (eq .Values.tls.source "generated") (include "quorate.patterns" . | fromJsonArray) }}
{{- $name := printf "%s-renewal" .Release.Name }}
# Running processes load the new certificates, so a renewal restarts no pod.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorate.metadata" (list . $name) | nindent 2 }}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Replace
  successfulJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      {{- include "quorate.labelsAndAnnotations" (list . list list) | nindent 6 }}
    spec:
      {{- include "quorate.secretsJob" (list . $name) | nindent 6 }}
{{- include "quorate.account" (list . $name (list (include "quorate.secretsRule" . | fromJson)) dict dict) }}
{{- end }}
