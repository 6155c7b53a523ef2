{{/* The workers of a pipeline, as a list. Stages that share a queue receive each other's jobs, so they share one. Takes (list $ PIPELINE). */}}
{{- define "quorate.stageWorkers" -}}
{{- $root := index . 0 }}{{ $it := index . 1 }}
{{- $values := (get $root.Values.pipelines $it.key).stages | default dict }}
{{- $queues := dict }}{{ $names := list }}{{ $all := list }}
{{- range $it.spec.stages }}
{{- if or .command .shell .bash .http }}
{{- $queue := .queue | default (printf "%s--%s" $it.name .name) | toString }}
{{- $_ := set $queues $queue (append (get $queues $queue | default list) .) }}{{ $names = append $names .name }}
{{- end }}
{{- end }}
{{- range $name, $own := $values }}
{{- if and $own (not (has $name $names)) }}
{{- fail (printf "pipelines.%s.stages.%s: the file has no such stage with a command; choose from: %s" $it.key $name (join ", " $names)) }}
{{- end }}
{{- range keys (pick ($own | default dict) "name" "command" "queue" "hasQuorate") }}
{{- fail (printf "pipelines.%s.stages.%s.%s does not apply to a stage; remove it" $it.key $name .) }}
{{- end }}
{{- end }}
{{- range $queue, $stages := $queues }}
{{- $own := dict }}
{{- range $stages }}
{{- with get $values .name }}
{{- if and $own (not (deepEqual $own .)) }}
{{- fail (printf "pipelines.%s.stages: the stages of the queue %s share their workers; set the values of only one of them" $it.key $queue) }}
{{- end }}
{{- $own = . }}
{{- end }}
{{- end }}
{{- $worker := include "quorate.withWorkerDefaults" (list $root $own) | fromJson }}
{{- if dig "enabled" true $worker }}
{{- $stage := (first $stages).name }}
{{- $resources := include "quorate.stageResources" (list $it $stages $worker.slots) | fromJson }}
{{- $_ := set $worker "image" (include "quorate.stageImage" (list $it $stages $own.image)) }}
{{- $_ = set $worker "resources" (include "quorate.replaceResources" (list $resources ($own.resources | default dict)) | fromJson) }}
{{- $_ = set $worker "fileImage" (include "quorate.stageImage" (list $it $stages "")) }}
{{- $_ = set $worker "gpus" (dig "limits" "nvidia.com/gpu" 0 $resources) }}
{{- $_ = set $worker "sharedMemory" (include "quorate.sharedMemory" (list $resources $worker.volumeMounts) | fromJson) }}
{{- $_ = set $worker "labels" (dict "quorate.dev/pipeline" (include "quorate.labelValue" $it.name) "quorate.dev/stage" (include "quorate.labelValue" $stage)) }}
{{- range $key, $value := dict "pipeline" (omit $it "spec") "stage" $stage "queue" $queue "hasQuorate" false }}{{ $_ = set $worker $key $value }}{{ end }}
{{- $all = append $all $worker }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The emptyDir for /dev/shm, which otherwise has 64 MiB, as a map. It is empty if the values mount their own. Takes (list RESOURCES MOUNTS). */}}
{{- define "quorate.sharedMemory" -}}
{{- $volume := dict "medium" "Memory" }}
{{- /* Files that commands leave there must not take the 256 MiB of the worker. */}}
{{- with dig "limits" "memory" "" (index . 0) }}{{ $_ := set $volume "sizeLimit" (printf "%dMi" (sub (trimSuffix "Mi" .) 256)) }}{{ end }}
{{- range index . 1 }}{{ if eq (clean (toString .mountPath)) "/dev/shm" }}{{ $volume = dict }}{{ end }}{{ end }}
{{- toJson $volume }}
{{- end }}

{{/* Replaces the request and the limit of each resource that the values name. Any device replaces the GPU. Takes (list COMPUTED VALUES). */}}
{{- define "quorate.replaceResources" -}}
{{- $own := deepCopy (index . 1) }}
{{- $named := keys ($own.requests | default dict) ($own.limits | default dict) }}
{{- if or $own.claims (contains "/" (join "" $named)) }}{{ $named = append $named "nvidia.com/gpu" }}{{ end }}
{{- range $kind, $amounts := index . 0 }}
{{- range $name, $amount := $amounts }}
{{- if not (has $name $named) }}{{ $_ := set $own $kind (set (get $own $kind | default dict) $name $amount) }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $own }}
{{- end }}

{{/* Fails if a value would keep the old image of a stage whose file names a new one. Takes (list $ WORKER). */}}
{{- define "quorate.checkStageImage" -}}
{{- $it := index . 1 }}
{{- if ne $it.image $it.fileImage }}
{{- with lookup "apps/v1" "Deployment" (index . 0).Release.Namespace $it.name }}
{{- $before := dig "annotations" "quorate.dev/file-image" $it.fileImage .spec.template.metadata }}
{{- if and (ne $before $it.fileImage) (eq (first .spec.template.spec.containers).image $it.image) }}
{{- fail (printf "the file now has the image %s for stage %s, but pipelines.%s.stages.%s.image still replaces it with %s; change that value too, as in NAME:TAG@sha256:DIGEST" $it.fileImage $it.stage $it.pipeline.key $it.stage $it.image) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The image for the stages of one queue. Takes (list PIPELINE STAGES IMAGE_IN_THE_VALUES). */}}
{{- define "quorate.stageImage" -}}
{{- $it := index . 0 }}{{ $first := first (index . 1) }}{{ $image := $first.image | default $it.spec.image | default "" | toString }}
{{- range index . 1 }}
{{- $elsewhere := printf "set pipelines.%s.stages.%s.enabled=false and run its workers yourself" $it.key .name }}
{{- $own := .image | default $it.spec.image }}
{{- if .http }}
{{- fail (printf "the chart cannot start the HTTP endpoint of stage %s; %s" .name $elsewhere) }}
{{- else if not $own }}
{{- fail (printf "stage %s has no image; set image in the pipeline file, at the top or in the stage, or %s" .name $elsewhere) }}
{{- else if ne (toString $own) $image }}
{{- fail (printf "pipelines.%s: the stages %s and %s share a queue, and so their workers; give them the same image, or separate queues" $it.key $first.name .name) }}
{{- end }}
{{- end }}
{{- index . 2 | default $image }}
{{- end }}

{{/*
The resources of a pod in which each slot runs the largest job of these stages, as a map. As with Docker, only the file sets
limits. Takes (list PIPELINE STAGES SLOTS).
*/}}
{{- define "quorate.stageResources" -}}
{{- $it := index . 0 }}{{ $slots := index . 2 }}{{ $largest := dict }}{{ $unlimited := list }}
{{- $forms := dict "cpu" "^[0-9]*\\.?[0-9]+m?$" "memory" "^[0-9]*\\.?[0-9]+([kMGT]|[KMGT]i)?$" "gpu" "^[0-9]+$" }}
{{- range $stage := index . 1 }}
{{- $own := $stage.resources | default dict }}
{{- $problem := printf "pipelines.%s: stage %s has the resources %s; write them as in { cpu = 2, memory = \"4Gi\", gpu = 1 }" $it.key $stage.name (toJson $own) }}
{{- if not (kindIs "map" $own) }}{{ fail $problem }}{{ end }}
{{- range $key, $value := $own }}
{{- /* toString would write a large number with an exponent. */}}
{{- $text := toJson $value | trimAll "\"" }}
{{- if not (and (hasKey $forms $key) (regexMatch (get $forms $key) $text)) }}{{ fail $problem }}{{ end }}
{{- $amount := include "quorate.quantity" (list $text (eq $key "cpu" | ternary 1000 1)) }}
{{- $_ := set $largest $key (max $amount (get $largest $key)) }}
{{- end }}
{{- range list "cpu" "memory" }}{{ if not (get $own .) }}{{ $unlimited = append $unlimited . }}{{ end }}{{ end }}
{{- end }}
{{- $limits := dict }}
{{- with $largest.cpu }}{{ $_ := set $limits "cpu" (printf "%dm" (mul . $slots)) }}{{ end }}
{{- /* The worker kills a command that exceeds its memory, and has 256 MiB for itself. */}}
{{- with $largest.memory }}{{ $_ := set $limits "memory" (printf "%dMi" (divf (mul . $slots) 1048576 | ceil | add 256)) }}{{ end }}
{{- $requests := merge (dict) $limits (dict "cpu" "100m" "memory" "256Mi" "ephemeral-storage" "1Gi") }}
{{- with $largest.gpu }}{{ $_ := set $limits "nvidia.com/gpu" (mul . $slots) }}{{ end }}
{{- range $unlimited }}{{ $_ := unset $limits . }}{{ end }}
{{- empty $limits | ternary (dict "requests" $requests) (dict "requests" $requests "limits" $limits) | toJson }}
{{- end }}
