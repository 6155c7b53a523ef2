apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: app
  template:
    metadata:
      labels:
        app.kubernetes.io/name: app
        app.kubernetes.io/part-of: quorate
        quorate.dev/client: leader-election
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        # If your image has no numeric USER other than 0, add runAsUser. OpenShift assigns one.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: leader-election
          image: quorate/leader-election
          args: [sidecar]
          restartPolicy: Always
          env:
            - name: QUORATE_CANDIDATE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORATE_ELECTION
              value: app
            # Longer than an election of the Raft leader, during which no session is renewed.
            - name: QUORATE_SESSION_TTL_MS
              value: "4000"
            - name: QUORATE_APP_HEALTH_URL
              value: http://127.0.0.1:8080/healthz
            - name: QUORATE_SERVERS
              value: https://quorate-leader-election:7071
            - name: QUORATE_SERVERS_CA
              value: /run/quorate/client/ca.crt
            - name: QUORATE_SERVERS_TOKEN_FILE
              value: /run/quorate/client/token
          ports:
            - name: ops
              containerPort: 7171
          startupProbe:
            # Checks that the sidecar lives, not that it is ready. The application can start without the election cluster.
            httpGet: { path: /startupz, port: ops }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # With /readyz, an outage of the election cluster would remove the whole application from its Services.
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
          resources:
            requests: { cpu: 20m, memory: 16Mi }
            limits: { memory: 64Mi }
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
        - name: app
          image: example/app
          ports:
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 5
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
          # Services send requests until the endpoint is removed.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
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
            secretName: quorate-leader-election-client
            # The user is not known here. Only the containers that mount the files can read them.
            defaultMode: 0444
