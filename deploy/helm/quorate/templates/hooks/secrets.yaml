{{- if and (ne .Values.tls.source "existing") (include "quorate.patterns" . | fromJsonArray) }}
{{- $spec := include "quorate.secretsJob" (list . (printf "%s-hooks" .Release.Name)) }}
# No release owns the Secrets, so they stay the same in each rendering, and remain after an uninstall, like the volumes.
{{ include "quorate.hookJob" (list . (printf "%s-secrets" .Release.Name) "pre-install,pre-upgrade" 1 $spec) }}
{{- end }}
