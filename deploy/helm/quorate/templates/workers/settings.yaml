{{- define "quorate.workerSettings" -}}
{{- $root := index . 0 -}}
QUORATE_SERVERS: "https://{{ $root.Release.Name }}-work-queue:7072"
QUORATE_SERVERS_CA: "/run/quorate/client/ca.crt"
QUORATE_SERVERS_TOKEN_FILE: "/run/quorate/client/token"
QUORATE_OPS_LISTEN: "{{ include "quorate.listenHost" $root }}:7172"
QUORATE_LOG_FORMAT: "json"
QUORATE_SHUTDOWN_GRACE_MS: "{{ mul (sub (index . 1).terminationGracePeriodSeconds 10) 1000 }}"
{{- with include "quorate.blobs" $root }}
QUORATE_BLOBS: {{ quote . }}
{{- end }}
{{- /* --env refuses a variable that is not set. An optional key that exists replaces this empty value. */}}
{{- range $variable := (index . 1).env }}
{{- range $variable.valueFrom }}
{{- if and (kindIs "map" .) .optional (not (hasPrefix "QUORATE_" $variable.name)) }}
{{ quote $variable.name }}: ""
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- range include "quorate.workers" . | fromJsonArray }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
data:
  {{- include "quorate.workerSettings" (list $ .) | nindent 2 }}
{{- end }}
