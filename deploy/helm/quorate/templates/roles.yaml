{{- range include "quorate.patterns" . | fromJsonArray }}
{{- if .values.roles }}
---
# The servers reload this file, so a change restarts none. It has only the hashes of tokens.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-roles" .name)) | nindent 2 }}
data:
  roles.toml: {{ quote .values.roles }}
{{- end }}
{{- end }}
