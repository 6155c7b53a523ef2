{{- if .Values.scatterGather.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-scatter-gather" .Release.Name)) | nindent 2 }}
data:
  QUORATE_LISTEN: "0.0.0.0:7073"
  QUORATE_OPS_LISTEN: "0.0.0.0:7173"
  QUORATE_TOKEN_FILE: "/run/quorate/api/token"
  QUORATE_TLS_CERT: "/run/quorate/api/tls.crt"
  QUORATE_TLS_KEY: "/run/quorate/api/tls.key"
  QUORATE_FANOUTS_FILE: "/etc/quorate/fanouts.json"
{{- end }}
