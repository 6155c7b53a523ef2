apiVersion: batch/v1
kind: Job
metadata:
  name: producer
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 3600
  template:
    metadata:
      labels:
        app.kubernetes.io/name: producer
        app.kubernetes.io/part-of: quorate
        quorate.dev/client: work-queue
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        # If your image has no numeric USER other than 0, add runAsUser. OpenShift assigns one.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: work-queue
          image: quorate/work-queue
          args: [sidecar]
          restartPolicy: Always
          env:
            - name: QUORATE_SERVERS
              value: https://quorate-work-queue:7072
            - name: QUORATE_SERVERS_CA
              value: /run/quorate/client/ca.crt
            - name: QUORATE_SERVERS_TOKEN_FILE
              value: /run/quorate/client/token
          ports:
            - name: ops
              containerPort: 7172
          # The program starts when the sidecar is connected to the cluster.
          startupProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 5
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: client
              mountPath: /run/quorate/client
              readOnly: true
      containers:
        - name: producer
          image: example/producer
          env:
            - name: QUEUE_URL
              value: http://127.0.0.1:7072
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      volumes:
        - name: client
          secret:
            secretName: quorate-work-queue-client
            # The user is not known here. Only the containers that mount the files can read them.
            defaultMode: 0444
