{{- if .Values.scatterGather.enabled }}
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . (printf "%s-scatter-gather" .Release.Name)) | nindent 2 }}
spec:
  selector:
    app.kubernetes.io/name: {{ .Release.Name }}-scatter-gather
  ports:
    - name: api
      port: 7073
      targetPort: api
      appProtocol: https
{{- end }}
