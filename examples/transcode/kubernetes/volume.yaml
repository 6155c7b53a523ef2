# The blob store, which also receives the source and the result.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: films
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 1Gi
