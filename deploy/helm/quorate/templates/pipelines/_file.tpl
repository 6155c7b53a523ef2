{{/* The format and the content of a pipeline file, as a map. Takes (list $ KEY TEXT). */}}
{{- define "quorate.parsePipeline" -}}
{{- $root := index . 0 }}{{ $key := index . 1 }}
{{- $text := index . 2 | default "" | trimPrefix "\ufeff" | replace "\r\n" "\n" }}
{{- if not (contains "stages" $text) }}
{{- fail (printf "pipelines.%s.file must be the text of a file with stages; pass --set-file pipelines.%s.file=FILE" $key $key) }}
{{- end }}
{{- $format := "yaml" }}{{ $spec := dict }}
{{- /* A value has no file name. After its comments, TOML begins with a table or with `key =`. */}}
{{- if regexMatch "^(\\s|#.*\\n)*(\\[|[\\w\"'. \\t-]+=)" $text }}
{{- if semverCompare "<3.17.0-0" $root.Capabilities.HelmVersion.Version }}
{{- fail (printf "pipelines.%s.file is TOML, which needs Helm 3.17 or later; update Helm, or write the pipeline in YAML" $key) }}
{{- end }}
{{- $format = "toml" }}{{ $spec = include "quorate.fromToml" (list $root $text) | fromJson }}
{{- if $spec.Error }}{{ $spec = include "quorate.fromToml" (list $root (include "quorate.asToml10" $text)) | fromJson }}{{ end }}
{{- else }}
{{- $spec = fromJson $text }}{{ if $spec.Error }}{{ $spec = fromYaml $text }}{{ end }}
{{- end }}
{{- $problem := $spec.Error }}{{ $names := list }}
{{- if and $spec.stages (kindIs "slice" $spec.stages) }}
{{- range $spec.stages }}
{{- if not (kindIs "map" .) }}{{ $problem = "each stage must be a table" }}
{{- else if not (kindIs "string" .name) }}{{ $problem = "each stage needs a name, in quotes if it is a number or a word such as no" }}
{{- else if has .name $names }}{{ $problem = printf "two stages have the name %s" .name }}
{{- else }}{{ $names = append $names .name }}
{{- end }}
{{- end }}
{{- else }}{{ $problem = $problem | default "it has no list of stages" }}
{{- end }}
{{- with $problem }}
{{- fail (printf "cannot read pipelines.%s.file as %s: %s; check it with `quorate pipeline show FILE`" $key (upper $format) .) }}
{{- end }}
{{- dict "format" $format "spec" $spec "stageNames" $names | toJson }}
{{- end }}

{{/* The entries of `pipelines` with their parsed files, as a list. `scripts` has the path of each key of the ConfigMap. */}}
{{- define "quorate.pipelines" -}}
{{- $all := list }}
{{- range $key, $values := .Values.pipelines }}
{{- if not (kindIs "invalid" $values) }}
{{- $it := include "quorate.parsePipeline" (list $ $key $values.file) | fromJson }}
{{- $name := $it.spec.name | default $key | toString }}{{ $fileName := printf "%s.%s" $name $it.format }}
{{- range prepend $it.stageNames $name }}
{{- if not (regexMatch "^[a-z0-9][a-z0-9._-]{0,127}$" .) }}
{{- fail (printf "pipelines.%s: %q cannot be the name of a pipeline or a stage; use 1 to 128 of a-z, 0-9, '.', '_' and '-', beginning with a letter or a digit" $key .) }}
{{- end }}
{{- end }}
{{- range $all }}
{{- if eq .name $name }}{{ fail (printf "pipelines.%s and pipelines.%s both have the name %s; change the field name in one file" .key $key $name) }}{{ end }}
{{- end }}
{{- if not (include "quorate.blobs" $) }}
{{- fail (printf "the stages of pipelines.%s exchange their files through a blob store; set blobs.url, such as s3://BUCKET/work, or blobs.existingClaim" $key) }}
{{- end }}
{{- $scripts := dict }}
{{- range $path, $text := $values.scripts }}
{{- if kindIs "map" $text }}
{{- fail (printf "pipelines.%s.scripts.%s is not a text; escape each dot of the path, as in --set-file 'pipelines.%s.scripts.step\\.sh=step.sh'" $key $path $key) }}
{{- end }}
{{- $id := include "quorate.scriptKey" $path }}
{{- if or (regexMatch "^(/|\\.\\.|\\.$)" (clean $path)) (eq (clean $path) $fileName) (hasKey $scripts $id) }}
{{- fail (printf "pipelines.%s.scripts: %q must be a path below the directory of the pipeline file that no other file has" $key $path) }}
{{- end }}
{{- $_ := set $scripts $id (clean $path) }}
{{- end }}
{{- $configMap := printf "%s.pipeline" (include "quorate.safeName" (list (list $.Release.Name $name) false)) }}
{{- $hash := include "quorate.pipelineData" $values | sha256sum }}
{{- $all = append $all (dict "key" $key "name" $name "spec" $it.spec "fileName" $fileName "scripts" $scripts "configMap" $configMap "hash" $hash) }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The key of a script in the ConfigMap, which cannot contain a slash. Takes its path. */}}
{{- define "quorate.scriptKey" -}}
script-{{ clean . | sha256sum | trunc 16 }}
{{- end }}

{{/* The data of the ConfigMap. Each byte is kept, because scripts are part of the cache key. Takes an entry of `pipelines`. */}}
{{- define "quorate.pipelineData" -}}
pipeline: {{ quote .file }}
{{- range $path, $text := .scripts }}
{{ include "quorate.scriptKey" $path }}: {{ quote $text }}
{{- end }}
{{- end }}
