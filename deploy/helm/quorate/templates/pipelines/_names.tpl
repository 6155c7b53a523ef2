{{/*
Joins words to the name of an object. If that is invalid or taken, a hash keeps it apart from others. KEDA allows 54 characters.
Takes (list WORDS IS_TAKEN).
*/}}
{{- define "quorate.safeName" -}}
{{- $plain := join "-" (index . 0) }}
{{- if and (regexMatch "^[a-z0-9-]{0,53}[a-z0-9]$" $plain) (not (index . 1)) }}
{{- $plain }}
{{- else }}
{{- regexReplaceAll "[^a-z0-9]+" $plain "-" | trunc 45 | trimSuffix "-" }}-{{ join "/" (index . 0) | sha256sum | trunc 8 }}
{{- end }}
{{- end }}

{{/* Takes the name of a pipeline or a stage, and changes it only if a label cannot have it as its value. */}}
{{- define "quorate.labelValue" -}}
{{ regexMatch "^.{0,62}[a-z0-9]$" . | ternary . (include "quorate.safeName" (list (list .) true)) }}
{{- end }}
