# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-work-queue
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  serviceName: quorate-work-queue-peers
  replicas: 3
  # Starts all replicas at once. A replica is ready only if a majority is running, so an ordered start would never end.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-work-queue
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-work-queue
        app.kubernetes.io/part-of: quorate
      annotations:
        kubectl.kubernetes.io/default-container: work-queue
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
      serviceAccountName: quorate-work-queue
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          # Two replicas on one host would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate-work-queue
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-work-queue
      containers:
        - name: work-queue
          image: quorate/work-queue
          args: [serve]
          ports:
            - name: api
              containerPort: 7072
            - name: ops
              containerPort: 7172
            - name: peer
              containerPort: 7272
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
          envFrom:
            - configMapRef:
                name: quorate-work-queue
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Each replica has a separate certificate with the name of its pod.
            - name: QUORATE_PEER_TLS_CERT
              value: /run/quorate/peer/$(POD_NAME).crt
            - name: QUORATE_PEER_TLS_KEY
              value: /run/quorate/peer/$(POD_NAME).key
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /var/lib/quorate
            - name: peer
              mountPath: /run/quorate/peer
              readOnly: true
            - name: api
              mountPath: /run/quorate/api
              readOnly: true
      volumes:
        - name: peer
          secret:
            secretName: quorate-work-queue-peer
            defaultMode: 0440
        - name: api
          secret:
            secretName: quorate-work-queue-api
            defaultMode: 0440
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi
