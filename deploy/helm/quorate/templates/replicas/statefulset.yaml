{{- range include "quorate.raft" . | fromJsonArray }}
{{- if $.Release.IsUpgrade }}
{{- include "quorate.checkSameStorage" (list . (lookup "apps/v1" "StatefulSet" $.Release.Namespace .name)) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  serviceName: {{ .name }}-peers
  replicas: {{ .values.replicas }}
  # Starts all replicas at once. A replica is ready only if a majority is running, so an ordered start would never end.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ .name }}
  template:
    {{- include "quorate.replicaPod" (list $ .) | nindent 4 }}
  volumeClaimTemplates:
    {{- /* The API server adds the first two fields, which Argo CD would report. A template cannot change, so it has no commonLabels. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .values.storage.size }}
{{- end }}
