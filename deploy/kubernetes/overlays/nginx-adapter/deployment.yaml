apiVersion: apps/v1
kind: Deployment
metadata:
  name: nginx
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: nginx
  template:
    metadata:
      labels:
        app.kubernetes.io/name: nginx
        app.kubernetes.io/part-of: quorate
        # The overlay `monitoring` collects /app/metrics from pods with this label.
        quorate.dev/adapter: "true"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        # The image of nginx would run as root. Remove this on OpenShift, which assigns a user.
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: adapter
          image: quorate/quorate
          args: [adapt]
          restartPolicy: Always
          env:
            - name: QUORATE_ADAPTERS_FILE
              value: /etc/example/adapters.toml
            - name: QUORATE_OPS_LISTEN
              value: "[::]:7174"
          ports:
            - name: ops
              containerPort: 7174
          # These probes do not depend on nginx, which starts after the first one has succeeded.
          startupProbe:
            httpGet: { path: /startupz, port: ops }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 5
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: config, mountPath: /etc/example, readOnly: true }
      containers:
        - name: nginx
          image: nginx
          command: [nginx, -e, stderr, -c, /etc/example/nginx.conf]
          ports:
            - name: http
              containerPort: 8080
          # The adapter responds for nginx. Its port is a number, because a name refers to the ports of this container.
          startupProbe:
            httpGet: { path: /app/healthz, port: 7174 }
            timeoutSeconds: 3
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /app/healthz, port: 7174 }
            timeoutSeconds: 3
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /app/healthz, port: 7174 }
            timeoutSeconds: 3
            periodSeconds: 5
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          resources:
            requests: { cpu: 50m, memory: 32Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: config, mountPath: /etc/example, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap:
            name: nginx
        - name: tmp
          emptyDir:
            sizeLimit: 16Mi
