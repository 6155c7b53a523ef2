{{- range include "quorate.replicated" . | fromJsonArray }}
{{- $rules := list }}
{{- if not .postgres }}
{{- $rules = append $rules (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list .name) "verbs" (list "get")) }}
{{- $rules = append $rules (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" (list "list")) }}
{{- end }}
{{- if .values.restore.from }}
{{- $rules = append $rules (dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list (printf "%s-restores" .name)) "verbs" (list "get" "create" "patch")) }}
{{- end }}
{{- include "quorate.account" (list $ .name $rules dict .values.serviceAccountAnnotations) }}
{{- end }}
