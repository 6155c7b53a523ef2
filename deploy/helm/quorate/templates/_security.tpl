{{/* Takes (list $ VALUES). */}}
{{- define "quorate.podSecurity" -}}
{{- $root := index . 0 }}{{ $values := index . 1 }}
{{- $fixed := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $ids := dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 }}
{{- /* OpenShift assigns IDs from the range of the namespace, and rejects others. */}}
{{- $adapt := ((($root.Values.global).compatibility).openshift).adaptSecurityContext | default "auto" }}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") ($root.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
{{- $ids = dict }}
{{- end }}
{{- $user := eq (int64 ($values.runAsUser | default 65532)) 65532 | ternary dict (pick $values "runAsUser") -}}
securityContext: {{- include "quorate.overlay" (list $fixed $ids $root.Values.podSecurityContext $user $values.podSecurityContext) | nindent 2 }}
{{- end }}

{{/* Takes (list $), and for a worker also its containerSecurityContext. */}}
{{- define "quorate.containerSecurity" -}}
{{- $fixed := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
securityContext: {{- include "quorate.overlay" (concat (list $fixed (first .).Values.containerSecurityContext) (rest .)) | nindent 2 }}
{{- end }}

{{/* With cert-manager, the source of ca.crt in a projected volume. Takes (list $ NAME OPTIONAL). */}}
{{- define "quorate.authorities" -}}
{{- $bundle := (index . 0).Values.tls.caBundle | default dict }}
{{- if $bundle.name -}}
- {{ $bundle.kind | default "ConfigMap" | untitle }}: { name: {{ quote $bundle.name }}, items: [{ key: {{ $bundle.key | default "ca.crt" | quote }}, path: ca.crt }], optional: {{ index . 2 }} }
{{- else -}}
- secret: { name: {{ index . 1 }}-api-tls, items: [{ key: ca.crt, path: ca.crt }], optional: {{ index . 2 }} }
{{- end }}
{{- end }}
