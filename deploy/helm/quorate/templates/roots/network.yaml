{{- if and .Values.scatterGather.enabled .Values.networkPolicy.enabled }}
# Clients call roots, and roots call pods with the label of a leaf.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-scatter-gather" .Release.Name)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ .Release.Name }}-scatter-gather
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        {{- include "quorate.clients" "scatter-gather" | nindent 8 }}
      ports:
        - { protocol: TCP, port: 7073 }
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: 7173 }
  egress:
    - to:
        - podSelector:
            matchLabels:
              quorate.dev/leaf: "true"
    {{- include "quorate.egress" .Values.networkPolicy.egress | nindent 4 }}
{{- end }}
