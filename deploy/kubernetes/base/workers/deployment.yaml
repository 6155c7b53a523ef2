# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-workers
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-workers
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-workers
        app.kubernetes.io/part-of: quorate
        quorate.dev/client: work-queue
      annotations:
        kubectl.kubernetes.io/default-container: worker
    spec:
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      # Longer than QUORATE_SHUTDOWN_GRACE_MS, so that the worker can return unfinished jobs to the queue.
      terminationGracePeriodSeconds: 60
      containers:
        - name: worker
          image: example/worker
          command: [/quorate]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              ephemeral-storage: 4Gi
              memory: 512Mi
            requests:
              cpu: 500m
              ephemeral-storage: 1Gi
              memory: 128Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args: ["work","jobs","--slots","2","--work-dir","/work/jobs","--","/worker"]
          envFrom:
            - configMapRef:
                name: quorate-workers
          ports:
            - name: ops
              containerPort: 7172
          startupProbe:
            httpGet: { path: /startupz, port: ops }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          # A worker is ready while it is connected to the queue. An update stops if its new workers are rejected.
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 5
          volumeMounts:
            - name: work
              mountPath: /work
            - name: client
              mountPath: /run/quorate/client
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: work
          emptyDir: {}
        - name: client
          secret:
            secretName: quorate-work-queue-client
            defaultMode: 0440
        - name: tmp
          emptyDir: {}
