{{- range include "quorate.replicated" . | fromJsonArray }}
{{- if not .postgres }}
---
# For replicas: the names of single pods. It includes pods that are not ready, because a cluster needs them to bootstrap.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $ (printf "%s-peers" .name)) | nindent 2 }}
spec:
  selector:
    app.kubernetes.io/name: {{ .name }}
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: peer
      port: {{ .peer }}
      targetPort: peer
    - name: api
      port: {{ .api }}
      targetPort: api
{{- end }}
---
# For clients: every replica that is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  selector:
    app.kubernetes.io/name: {{ .name }}
  ports:
    - name: api
      port: {{ .api }}
      targetPort: api
      appProtocol: https
{{- end }}
