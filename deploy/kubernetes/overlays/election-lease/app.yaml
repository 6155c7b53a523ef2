# Three pods of which one leads, with nothing but a Lease. Replace example/app and its health URL, and run `kubectl apply -f app.yaml`
# in any namespace. The application asks http://127.0.0.1:7071/ for the leader, and `kubectl get lease app` shows it (docs/stores.md).
apiVersion: v1
kind: ServiceAccount
metadata:
  name: app
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: app-leases
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: ["app"]
    verbs: [get, watch, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: app-leases
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: app-leases }
subjects:
  - { kind: ServiceAccount, name: app }
---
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
    spec:
      serviceAccountName: app
      enableServiceLinks: false
      securityContext:
        # If your image has no numeric USER other than 0, add runAsUser. OpenShift assigns one.
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        # Kubernetes starts this sidecar before the application, and stops it afterwards.
        - name: leader-election
          image: quorate/leader-election:0.2.0
          args: [sidecar]
          restartPolicy: Always
          env:
            - { name: QUORATE_STORE, value: kubernetes }
            - { name: QUORATE_ELECTION, value: app }
            - { name: QUORATE_CANDIDATE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            # The sidecar campaigns while this URL returns 2xx within QUORATE_APP_HEALTH_TIMEOUT_MS, by default 1000.
            - { name: QUORATE_APP_HEALTH_URL, value: "http://127.0.0.1:8080/healthz" }
            # If that port is closed when the sidecar stops, the next leader follows at once, and not after the TTL.
            - { name: QUORATE_APP_EXITS_FIRST, value: "1" }
          # These probes do not depend on the API server, so its outage restarts no pod.
          startupProbe:
            httpGet: { path: /startupz, port: 7171 }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: 7171 }
            periodSeconds: 5
            failureThreshold: 6
          resources:
            requests: { cpu: 20m, memory: 16Mi }
            limits: { memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      containers:
        - name: app
          image: example/app:0.2.0
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
