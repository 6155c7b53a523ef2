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
{{- $hook := include "quorate.hook" (list "pre-install,pre-upgrade" 0) | fromYaml }}
{{- include "quorate.account" (list . (printf "%s-hooks" .Release.Name) $rules $hook dict) }}
{{- end }}
