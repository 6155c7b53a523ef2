{{/* The image with all commands, for hooks and init containers. */}}
{{- define "quorate.toolImage" -}}
{{ .Values.image.repository | default "quorate/quorate" }}
{{- end }}

{{/* The repository, the tag and the digest of an image of Quorate, as a map. Takes (list $ REPOSITORY[:TAG][@DIGEST]). */}}
{{- define "quorate.imageParts" -}}
{{- $root := index . 0 }}{{ $image := index . 1 }}
{{- $digest := regexFind "@[a-z0-9]+:[0-9a-f]+$" $image }}{{ $named := trimSuffix $digest $image }}
{{- $ownTag := regexFind ":[^:/]+$" $named }}
{{- $tag := trimPrefix ":" $ownTag | default $root.Values.image.tag | default $root.Chart.AppVersion }}
{{- if and (not $digest) (eq $image (include "quorate.toolImage" $root)) }}{{ $digest = $root.Values.image.digest }}{{ end }}
{{- $digest = $digest | default (regexFind "@.*" $tag) | trimPrefix "@" }}
{{- dict "repository" (trimSuffix $ownTag $named) "tag" (splitList "@" $tag | first) "digest" $digest | toJson }}
{{- end }}

{{/*
Takes (list $ IMAGE). The place of the published images is no value, so that the values of a user mean the same for each copy of the
chart, and `--reuse-values` does not keep an old place.
*/}}
{{- define "quorate.image" -}}
{{- $values := (index . 0).Values }}{{ $it := include "quorate.imageParts" . | fromJson }}
{{- $registry := $values.image.registry | default ($values.global).imageRegistry | default "" | trimSuffix "/" }}
{{- $published := index (index . 0).Chart.Annotations "quorate.dev/images" }}
{{- $isOurs := regexMatch "^quorate/(quorate|work-queue|leader-election|scatter-gather)$" $it.repository }}
{{- $repository := list $registry $it.repository | compact | join "/" }}
{{- if and $isOurs $published (has $registry (list "" $published)) }}
{{- $repository = printf "%s/%s" $published (base $it.repository) }}
{{- end -}}
image: {{ $repository }}:{{ $it.tag }}{{ with $it.digest }}@{{ . }}{{ end }}
imagePullPolicy: {{ $values.image.pullPolicy }}
{{- end }}

{{/* "true" if an image is a copy of quorate/quorate, and nothing if it is that of one pattern. Takes (list $ IMAGE). */}}
{{- define "quorate.hasAllPatterns" -}}
{{- $root := index . 0 }}{{ $own := (include "quorate.imageParts" . | fromJson).repository }}
{{- $tool := (include "quorate.imageParts" (list $root (include "quorate.toolImage" $root)) | fromJson).repository }}
{{- if or (eq $own $tool) (regexMatch "(^|/|quorate[-_.]+)quorate$" $own) }}true{{ end }}
{{- end }}

{{/* The arguments that start the server of a pattern. Takes (list $ IMAGE PATTERN). */}}
{{- define "quorate.serve" -}}
args: [serve{{ if include "quorate.hasAllPatterns" . }}, {{ index . 2 }}{{ end }}]
{{- end }}
