{{- if .Values.networkPolicy.enabled }}
{{- range include "quorate.replicated" . | fromJsonArray }}
---
# Only replicas can reach the peer port, only pods with the label of a client the API, and only monitoring the metrics.
# A new replica finds the members through their API. Monitoring can reach the API too, because KEDA reads it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .name }}
      ports:
        - { protocol: TCP, port: {{ .peer }} }
        - { protocol: TCP, port: {{ .api }} }
    - from:
        {{- include "quorate.clients" .pattern | nindent 8 }}
      ports:
        - { protocol: TCP, port: {{ .api }} }
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: {{ .ops }} }
        - { protocol: TCP, port: {{ .api }} }
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: {{ .name }}
      ports:
        - { protocol: TCP, port: {{ .peer }} }
        - { protocol: TCP, port: {{ .api }} }
    {{- if .postgres }}
    # The database.
    - ports:
        {{- range include "quorate.postgresPorts" .values.postgres | fromJsonArray }}
        - { protocol: TCP, port: {{ . }} }
        {{- end }}
    {{- end }}
    {{- include "quorate.egress" $.Values.networkPolicy.egress | nindent 4 }}
{{- end }}
{{- end }}
