{{- range include "quorate.patterns" . | fromJsonArray }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  # Hosts are drained one pod at a time. This does not limit a rolling update.
  maxUnavailable: 1
  {{- if .postgres }}
  # No pod is ready while the database is down, and none has data of its own. They must not block a drain then.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
{{- end }}
