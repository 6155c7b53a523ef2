# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-scatter-gather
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
      app.kubernetes.io/name: quorate-scatter-gather
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-scatter-gather
        app.kubernetes.io/part-of: quorate
      annotations:
        kubectl.kubernetes.io/default-container: scatter-gather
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
      serviceAccountName: quorate-scatter-gather
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-scatter-gather
      containers:
        - name: scatter-gather
          image: quorate/scatter-gather
          args: [serve]
          envFrom:
            - configMapRef:
                name: quorate-scatter-gather
          ports:
            - name: api
              containerPort: 7073
            - name: ops
              containerPort: 7173
          startupProbe:
            httpGet: { path: /startupz, port: ops }
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            # It does not depend on other pods, so that a lost majority restarts none.
            httpGet: { path: /livez, port: ops }
            periodSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 2
            failureThreshold: 2
          # Endpoints are removed while the pod stops. Until then, it accepts requests.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 250m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: fanouts
              mountPath: /etc/quorate
              readOnly: true
            - name: api
              mountPath: /run/quorate/api
              readOnly: true
      volumes:
        - name: fanouts
          configMap:
            name: quorate-fanouts
        - name: api
          secret:
            secretName: quorate-scatter-gather-api
            defaultMode: 0440
