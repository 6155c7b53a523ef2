{{- /* Takes (list $ PATTERN). */}}
{{- define "quorate.checkJob" -}}
{{- $root := index . 0 }}
{{- with index . 1 -}}
backoffLimit: 0
template:
  metadata:
    {{- include "quorate.hookPodMetadata" (list $root (printf "%s-is-healthy" .name) (dict "quorate.dev/client" .pattern) dict) | nindent 4 }}
  spec:
    {{- include "quorate.jobPod" $root | nindent 4 }}
    serviceAccountName: {{ $root.Release.Name }}-hooks
    automountServiceAccountToken: true
    containers:
      - name: {{ .pattern }}
        {{- include "quorate.tool" $root | nindent 8 }}
        args: [kubernetes, check, {{ .name }}]
        env: {{- include "quorate.clientEnv" . | nindent 10 }}
        volumeMounts:
          - { name: {{ .pattern }}, mountPath: /run/quorate/{{ .name }}, readOnly: true }
    volumes:
      - name: {{ .pattern }}
        {{- include "quorate.secretVolume" (list $root .name "client" "optional") | nindent 8 }}
{{- end }}
{{- end }}

{{- if .Values.checkBeforeUpgrade }}
{{- range include "quorate.raft" . | fromJsonArray }}
---
# A rolling update would stop a pod even if the majority depends on it. Argo CD also runs this hook before the first sync.
{{ include "quorate.hookJob" (list $ (printf "%s-is-healthy" .name) "pre-upgrade" 2 (include "quorate.checkJob" (list $ .))) }}
{{- end }}
{{- end }}
