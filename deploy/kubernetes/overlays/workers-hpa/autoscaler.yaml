# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: quorate-workers
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: quorate-workers
  minReplicas: 1
  maxReplicas: 20
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: 70
  behavior:
    scaleDown:
      # A worker finishes its jobs before it stops. Stopping a few at a time keeps most jobs running.
      stabilizationWindowSeconds: 300
      policies:
        - type: Pods
          value: 1
          periodSeconds: 60
