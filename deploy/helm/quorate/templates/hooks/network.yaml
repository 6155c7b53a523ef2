{{- if and .Values.networkPolicy.enabled (include "quorate.patterns" . | fromJsonArray) }}
{{- /* Hooks run before the other objects exist, so they have their own copy. */}}
{{- range $name, $annotations := dict "hooks" (include "quorate.hook" (list "pre-install,pre-upgrade" 0) | fromYaml) "renewal-and-test" dict }}
---
# For a namespace that denies traffic by default. The API of Kubernetes can have any address and port, so the default allows all.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-%s" $.Release.Name $name) (dict "annotations" $annotations)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      quorate.dev/hook: {{ quote $.Release.Name }}
  policyTypes: [Egress]
  egress:
    {{- range include "quorate.replicated" $ | fromJsonArray }}
    {{- include "quorate.egressToApi" . | nindent 4 }}
    {{- end }}
    {{- include "quorate.egress" (dig "hooks" "egress" (list dict) $.Values.networkPolicy) | nindent 4 }}
{{- end }}
{{- end }}
