{{- /* Hooks run before the other objects exist, so they have their own account. */}}
{{- $rules := list }}{{ $sets := list }}
{{- if and (ne .Values.tls.source "existing") (include "quorate.patterns" . | fromJsonArray) }}
{{- $rules = append $rules (include "quorate.secretsRule" . | fromJson) }}
{{- end }}
{{- range include "quorate.raft" . | fromJsonArray }}{{ $sets = append $sets .name }}{{ end }}
{{- if and $sets .Values.checkBeforeUpgrade }}
{{- $rules = append $rules (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" $sets "verbs" (list "get")) }}
{{- end }}
{{- if $rules }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- include "quorate.account" (list . (printf "%s-hooks" .Release.Name) $rules $hook dict) }}
{{- end }}
