apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate
spec:
  selector:
    matchLabels:
      app.kubernetes.io/part-of: quorate
  podMetricsEndpoints:
    - port: ops
      path: /metrics
---
# The metrics of applications with adapters.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-adapters
spec:
  selector:
    matchLabels:
      quorate.dev/adapter: "true"
  podMetricsEndpoints:
    - port: ops
      path: /app/metrics
