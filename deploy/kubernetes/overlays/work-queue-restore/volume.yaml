# The StatefulSet adopts this claim by its name. Give it the size and the storage class of the other volumes.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-quorate-work-queue-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 4Gi
