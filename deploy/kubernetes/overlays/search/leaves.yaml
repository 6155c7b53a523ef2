apiVersion: v1
kind: Service
metadata:
  name: leaves
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: leaf
  ports:
    - name: gate
      port: 7073
      targetPort: gate
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leaf
spec:
  serviceName: leaves
  replicas: 3
  podManagementPolicy: Parallel
  # All roots must know a new pod before the next one stops.
  minReadySeconds: 5
  selector:
    matchLabels:
      app.kubernetes.io/name: leaf
  template:
    metadata:
      labels:
        app.kubernetes.io/name: leaf
        app.kubernetes.io/part-of: quorate
        quorate.dev/leaf: "true"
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
        - name: gate
          image: quorate/scatter-gather
          args: [sidecar]
          restartPolicy: Always
          env:
            - name: QUORATE_LISTEN
              value: "[::]:7073"
            - name: QUORATE_TOKEN_FILE
              value: /run/quorate/leaf/token
            - name: QUORATE_UPSTREAM
              value: http://127.0.0.1:8080
          ports:
            - name: gate
              containerPort: 7073
            - name: ops
              containerPort: 7173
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
            periodSeconds: 2
          resources:
            requests: { cpu: 50m, memory: 16Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: leaf
              mountPath: /run/quorate/leaf
              readOnly: true
      containers:
        - name: leaf
          image: example/leaf
          ports:
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 5
          readinessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
          # Roots call this leaf until its endpoint is removed. The gate stops after the application.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          resources:
            requests: { cpu: 500m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      volumes:
        - name: leaf
          secret:
            secretName: quorate-leaf
            # The user is not known here. Only the containers that mount the files can read them.
            defaultMode: 0444
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: leaf
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: leaf
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-scatter-gather
      ports:
        - { protocol: TCP, port: 7073 }
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: 7173 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leaf
spec:
  # The fan-out accepts two of three shards.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: leaf
