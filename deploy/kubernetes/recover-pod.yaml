# Creates a new cluster from the volume of pod 0 of the release `quorate`, after a majority of the volumes was lost.
# THIS CAN LOSE ACKNOWLEDGED WRITES. Stop all replicas first, and read "Recover from a lost majority" in docs/backup.md.
apiVersion: v1
kind: Pod
metadata:
  name: quorate-recover
  labels:
    app.kubernetes.io/name: quorate-recover
    app.kubernetes.io/part-of: quorate
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    # The user must be that of the replicas. If you have changed their runAsUser or fsGroup, add the same values.
    runAsNonRoot: true
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: recover
      # Use the registry and the version of the replicas.
      image: quorate/quorate:0.2.0
      # With --dry-run instead of --yes, it only checks the data and prints the last entry.
      args: [cluster, unsafe-recover, work-queue, --data-dir=/var/lib/quorate, --yes]
      resources:
        # The command holds the whole state, so it needs the memory of a replica.
        requests: { cpu: 250m, memory: 1Gi }
        limits: { memory: 1Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: data
          mountPath: /var/lib/quorate
  volumes:
    - name: data
      persistentVolumeClaim:
        # The surviving claim, of pod 0, 1 or 2.
        claimName: data-quorate-work-queue-0
