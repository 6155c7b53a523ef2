{{/* The values of a worker over workerDefaults, as a map. Each key replaces its default, except autoscaling. Takes (list $ VALUES). */}}
{{- define "quorate.withWorkerDefaults" -}}
{{- $values := (index . 0).Values }}{{ $own := index . 1 }}
{{- if not $values.workQueue.enabled }}{{ fail "workers need workQueue.enabled=true" }}{{ end }}
{{- $worker := deepCopy $values.workerDefaults }}
{{- range $key, $value := omit $own "autoscaling" }}{{ $_ := set $worker $key $value }}{{ end }}
{{- range $key, $value := $own.autoscaling }}{{ $_ := set $worker.autoscaling $key $value }}{{ end }}
{{- toJson $worker }}
{{- end }}

{{/* The entries of `workers` and the workers of all pipelines, as a list. */}}
{{- define "quorate.workers" -}}
{{- $all := list }}{{ $names := list }}
{{- range .Values.workers }}
{{- $worker := include "quorate.withWorkerDefaults" (list $ .) | fromJson }}
{{- $_ := set $worker "queue" ($worker.queue | default .name) }}
{{- $_ = set $worker "name" (printf "%s-%s" $.Release.Name .name) }}
{{- if has .name (list "work-queue" "leader-election" "scatter-gather" "fanouts") }}{{ fail (printf "the chart uses the name %s; give the worker another one" .name) }}{{ end }}
{{- if has $worker.name $names }}{{ fail (printf "two workers have the name %s; give each its own, and the same queue if you wish" $worker.name) }}{{ end }}
{{- if dig "enabled" true $worker }}{{ $all = append $all $worker }}{{ end }}{{ $names = append $names $worker.name }}
{{- end }}
{{- range $pipeline := include "quorate.pipelines" . | fromJsonArray }}
{{- range include "quorate.stageWorkers" (list $ $pipeline) | fromJsonArray }}
{{- $parts := list $.Release.Name $pipeline.name .stage }}{{ $plain := join "-" $parts }}
{{- $isTaken := or (has $plain $names) (regexMatch (printf "^%s-(work-queue|leader-election|scatter-gather)" $.Release.Name) $plain) }}
{{- $name := include "quorate.safeName" (list $parts $isTaken) }}
{{- $all = append $all (set . "name" $name) }}{{ $names = append $names $name }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The arguments of the program in the container of a worker, as a list. Takes the worker. */}}
{{- define "quorate.workerArgs" -}}
{{- /* The command receives only the variables that --env and --secret name. QUORATE_… are settings of the worker. */}}
{{- $options := list "--slots" (toString .slots) "--work-dir" (printf "%s/jobs" (include "quorate.workMount" .)) }}
{{- range .env }}
{{- if not (hasPrefix "QUORATE_" .name) }}{{ $options = append $options (printf "--env=%s" .name) }}{{ end }}
{{- end }}
{{- range .secretEnv }}
{{- if not (hasPrefix "QUORATE_" .name) }}{{ $options = append $options (printf "--secret=%s" .name) }}{{ end }}
{{- end }}
{{- if .pipeline }}
{{- if and .gpus (not (regexMatch "(^|[ =])gpu=" (join " " .args))) }}{{ $options = concat $options (list "--provides" (printf "gpu=%v" .gpus)) }}{{ end }}
{{- $file := printf "/etc/quorate/pipeline/%s" .pipeline.fileName }}
{{- concat (list "pipeline" "work" $file "--stage" .stage "--in-image" .image "--image-env" "/opt/quorate/environment") $options .args | toJson }}
{{- else }}
{{- concat (list "work" .queue) $options .args (list "--") .command | toJson }}
{{- end }}
{{- end }}

{{/* The place of the volume for attempts. The image of a stage keeps its own /work, as it does with Docker. Takes the worker. */}}
{{- define "quorate.workMount" -}}
{{ empty .pipeline | ternary "/work" "/var/lib/quorate" }}
{{- end }}

{{/* The part that the containers with the image of a worker share. Takes (list $ WORKER). */}}
{{- define "quorate.workerContainer" -}}
{{- $it := index . 1 -}}
image: {{ toYaml $it.image }}
{{- with $it.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
command: [{{ ternary "/quorate" "/opt/quorate/quorate" $it.hasQuorate }}]
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml $it.resources | nindent 2 }}
{{ include "quorate.containerSecurity" (list (index . 0) $it.containerSecurityContext) }}
{{- end }}
