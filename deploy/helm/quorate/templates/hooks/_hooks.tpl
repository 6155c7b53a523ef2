{{/* The annotations of a hook, as a map. Takes (list EVENTS WEIGHT). */}}
{{- define "quorate.hook" -}}
helm.sh/hook: {{ index . 0 }}
helm.sh/hook-weight: {{ index . 1 | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/*
The Job of a hook. After `helm template | kubectl apply`, nothing deletes it, and its pod cannot be changed. It therefore expires,
and has a hash in its name. Helm deletes the Job of an upgrade, which has the plain name. Takes (list $ NAME EVENTS WEIGHT SPEC).
*/}}
{{- define "quorate.hookJob" -}}
{{- $root := index . 0 }}{{ $name := index . 1 }}{{ $spec := index . 4 }}
{{- if not $root.Release.IsUpgrade }}{{ $name = printf "%s-%s" $name (sha256sum $spec | trunc 5) }}{{ end }}
{{- $hook := set (include "quorate.hook" (slice . 2 4) | fromYaml) "helm.sh/hook-output-log-policy" "hook-failed" -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "quorate.metadata" (list $root $name (dict "annotations" $hook)) | nindent 2 }}
spec:
  ttlSecondsAfterFinished: 3600
  {{- nindent 2 $spec }}
{{- end }}

{{/* The labels and annotations of a pod that runs to completion. Takes (list $ NAME LABELS ANNOTATIONS). */}}
{{- define "quorate.hookPodMetadata" -}}
{{- $root := index . 0 }}{{ $labels := set (index . 2) "quorate.dev/hook" $root.Release.Name }}
{{- include "quorate.podMetadata" (list $root (index . 1) $root.Values.hooks $labels (index . 3)) }}
{{- end }}
