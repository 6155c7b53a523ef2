{{- if .Values.scatterGather.enabled }}
# The roots reload this file, so a change restarts none.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-fanouts" .Release.Name)) | nindent 2 }}
data:
  fanouts.json: {{ .Values.scatterGather.fanouts | default nil | required "define at least one fan-out in scatterGather.fanouts" | toJson | quote }}
{{- end }}
