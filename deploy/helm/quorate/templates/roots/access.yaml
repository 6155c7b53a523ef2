{{- if .Values.scatterGather.enabled }}
{{- $rules := list (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" (list "list" "watch")) }}
{{- include "quorate.account" (list . (printf "%s-scatter-gather" .Release.Name) $rules dict dict) }}
{{- end }}
