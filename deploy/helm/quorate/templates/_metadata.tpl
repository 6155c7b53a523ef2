{{/*
`helm upgrade --reuse-values` keeps the defaults of the installed chart. Each value that is newer than 0.1.1 can therefore be
absent, and its template repeats the default.
*/}}

{{/* Takes a list of maps, and returns their keys as YAML. A later one wins, and null removes a key. */}}
{{- define "quorate.overlay" -}}
{{- $all := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $all $key }}{{ else }}{{ $_ := set $all $key $value }}{{ end }}
{{- end }}
{{- end }}
{{- with $all }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* Takes (list $ LABELS ANNOTATIONS), which are lists of maps. */}}
{{- define "quorate.labelsAndAnnotations" -}}
{{- $root := index . 0 }}
{{- $release := dict "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/part-of" "quorate" -}}
labels: {{- include "quorate.overlay" (concat (list $root.Values.commonLabels) (index . 1) (list $release)) | nindent 2 }}
{{- with include "quorate.overlay" (prepend (index . 2) $root.Values.commonAnnotations) }}
annotations: {{- nindent 2 . }}
{{- end }}
{{- end }}

{{/* Takes (list $ NAME), and optionally a map with `labels` and `annotations`. */}}
{{- define "quorate.metadata" -}}
{{- $own := index (append . dict) 2 -}}
name: {{ index . 1 }}
namespace: {{ (index . 0).Release.Namespace | quote }}
{{ include "quorate.labelsAndAnnotations" (list (index . 0) (list $own.labels) (list $own.annotations)) }}
{{- end }}

{{/*
The labels and annotations of a pod. The name contains the release, so selectors need no other label. No value replaces a label of
the chart. Takes (list $ NAME VALUES LABELS ANNOTATIONS).
*/}}
{{- define "quorate.podMetadata" -}}
{{- $root := index . 0 }}{{ $values := index . 2 | default dict }}
{{- $labels := list $root.Values.podLabels $values.podLabels (index . 3) (dict "app.kubernetes.io/name" (index . 1)) }}
{{- include "quorate.labelsAndAnnotations" (list $root $labels (list (index . 4) $root.Values.podAnnotations $values.podAnnotations)) }}
{{- end }}
