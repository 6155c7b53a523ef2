apiVersion: batch/v1
kind: Job
metadata:
  name: quorate-restore
spec:
  # A second attempt would find a directory that is not empty.
  backoffLimit: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-restore
        app.kubernetes.io/part-of: quorate
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        # A new volume belongs to root. Remove this on OpenShift, which assigns a group.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: restore
          image: quorate/quorate
          args: [cluster, restore, work-queue, --from=/backups/queue.backup, --data-dir=/var/lib/quorate, --node-id=1]
          resources:
            # The command holds the whole state, like a replica.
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
            - name: backups
              mountPath: /backups
              readOnly: true
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-quorate-work-queue-0
        - name: backups
          persistentVolumeClaim:
            claimName: quorate-backups
            readOnly: true
