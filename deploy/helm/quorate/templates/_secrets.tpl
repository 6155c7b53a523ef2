{{/* The rule that lets a Job write the Secrets of this release. */}}
{{- define "quorate.secretsRule" -}}
{{- $names := list }}
{{- range $it := include "quorate.patterns" . | fromJsonArray }}
{{- range list "authority" "peer" "api" "client" }}{{ $names = append $names (printf "%s-%s" $it.name .) }}{{ end }}
{{- end }}
{{- dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" $names "verbs" (list "get" "create" "patch") | toJson }}
{{- end }}

{{/* The specification of a Job that creates and renews them. Takes (list $ SERVICE_ACCOUNT). */}}
{{- define "quorate.secretsJob" -}}
{{- $root := index . 0 -}}
backoffLimit: 2
template:
  metadata:
    {{- include "quorate.hookPodMetadata" (list $root (printf "%s-secrets" $root.Release.Name) dict dict) | nindent 4 }}
  spec:
    {{- include "quorate.jobPod" $root | nindent 4 }}
    serviceAccountName: {{ index . 1 }}
    automountServiceAccountToken: true
    containers:
      {{- range include "quorate.patterns" $root | fromJsonArray }}
      - name: {{ .pattern }}
        {{- include "quorate.tool" $root | nindent 8 }}
        args:
          - kubernetes
          - secrets
          - {{ .name }}
          {{- if eq $root.Values.tls.source "cert-manager" }}
          - --only-token
          {{- else }}
          - --nodes={{ .nodes }}
          - --days={{ $root.Values.tls.days }}
          {{- range include "quorate.hosts" (list $root .) | fromJsonArray }}
          - {{ printf "--host=%s" . | quote }}
          {{- end }}
          {{- end }}
      {{- end }}
{{- end }}
