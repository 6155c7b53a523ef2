# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-leader-election
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  serviceName: quorate-leader-election-peers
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
      app.kubernetes.io/name: quorate-leader-election
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-leader-election
        app.kubernetes.io/part-of: quorate
      annotations:
        kubectl.kubernetes.io/default-container: leader-election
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
      serviceAccountName: quorate-leader-election
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          # Two replicas on one host would fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate-leader-election
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-leader-election
      containers:
        - name: leader-election
          image: quorate/leader-election
          args: [serve]
          ports:
            - name: api
              containerPort: 7071
            - name: ops
              containerPort: 7171
            - name: peer
              containerPort: 7271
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
                name: quorate-leader-election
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
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 64Mi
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
            secretName: quorate-leader-election-peer
            defaultMode: 0440
        - name: api
          secret:
            secretName: quorate-leader-election-api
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
            storage: 2Gi
