{{- range include "quorate.replicated" . | fromJsonArray }}
{{- if .postgres }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  replicas: {{ .values.replicas }}
  # An old pod stops only when a new one is ready, so an update with a wrong URL or password stops none.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  template:
    {{- include "quorate.replicaPod" (list $ .) | nindent 4 }}
{{- end }}
{{- end }}
