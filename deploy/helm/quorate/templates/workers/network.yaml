{{- $policy := .Values.networkPolicy }}
{{- if and $policy.enabled ($policy.workers).enabled }}
{{- range include "quorate.workers" . | fromJsonArray }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-worker" .name)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: 7172 }
  egress:
    {{- include "quorate.egressToApi" (include "quorate.replicated" $ | fromJsonArray | first) | nindent 4 }}
    {{- include "quorate.egress" (concat ($policy.egress | default list) ($policy.workers.egress | default list)) | nindent 4 }}
{{- end }}
{{- end }}
