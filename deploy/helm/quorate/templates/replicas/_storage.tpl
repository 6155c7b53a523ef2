{{/*
Fails if the values differ from the claims of a running StatefulSet. Kubernetes would refuse that too, but only after Helm has
changed other objects. Takes (list PATTERN STATEFUL_SET), where the latter is empty if there is none.
*/}}
{{- define "quorate.checkSameStorage" -}}
{{- $it := index . 0 }}{{ $set := index . 1 }}{{ $storage := $it.values.storage }}
{{- range ($set.spec).volumeClaimTemplates }}
{{- if eq .metadata.name "data" }}
{{- $size := .spec.resources.requests.storage }}{{ $kubectl := printf "kubectl -n %s" $set.metadata.namespace }}
{{- $old := include "quorate.quantity" (list $size 1) | int64 }}{{ $new := include "quorate.quantity" (list $storage.size 1) | int64 }}
{{- if lt $new $old }}
{{- fail (printf "the volumes of %s have %s, and cannot shrink to %s; set storage.size to %s" $it.name $size $storage.size $size) }}
{{- else if gt $new $old }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $storage.size))) | toJson }}
{{- $enlarge := printf "%s get pvc -l app.kubernetes.io/name=%s -o name | xargs %s patch -p '%s'" $kubectl $it.name $kubectl $patch }}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" $kubectl $it.name }}
{{- fail (printf "an upgrade cannot enlarge the volumes of %s from %s to %s. Run these commands, which stop no pod, and then upgrade again:\n  %s\n  %s" $it.name $size $storage.size $enlarge $orphan) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
