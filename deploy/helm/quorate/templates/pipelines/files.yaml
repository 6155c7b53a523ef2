{{- range include "quorate.pipelines" . | fromJsonArray }}
{{- $values := get $.Values.pipelines .key }}
{{- if gt (append (values ($values.scripts | default dict)) $values.file | join "" | len) 1048576 }}
{{- fail (printf "the file and the scripts of pipelines.%s exceed the 1 MiB of a ConfigMap; move the scripts into the image" .key) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ .configMap (dict "labels" (dict "quorate.dev/pipeline" (include "quorate.labelValue" .name)))) | nindent 2 }}
data:
  key: {{ quote .key }}
  {{- /* Helm removes these words from its output. */}}
  {{- include "quorate.pipelineData" $values | replace "<no value>" "\\x3cno value>" | nindent 2 }}
{{- end }}
