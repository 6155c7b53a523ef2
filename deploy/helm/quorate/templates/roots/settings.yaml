{{- define "quorate.rootSettings" -}}
{{- $host := include "quorate.listenHost" . -}}
QUORATE_LISTEN: "{{ $host }}:7073"
QUORATE_OPS_LISTEN: "{{ $host }}:7173"
QUORATE_TOKEN_FILE: "/run/quorate/api/token"
QUORATE_TLS_CERT: "/run/quorate/api/tls.crt"
QUORATE_TLS_KEY: "/run/quorate/api/tls.key"
QUORATE_FANOUTS_FILE: "/etc/quorate/fanouts.json"
{{- if .Values.scatterGather.roles }}
QUORATE_ROLES_FILE: "/run/quorate/roles/roles.toml"
{{- end }}
{{- end }}

{{- if .Values.scatterGather.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-scatter-gather" .Release.Name)) | nindent 2 }}
data:
  {{- include "quorate.rootSettings" . | nindent 2 }}
{{- end }}
