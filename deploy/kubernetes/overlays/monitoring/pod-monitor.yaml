apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate
spec:
  selector:
    matchLabels:
      app.kubernetes.io/part-of: quorate
  podMetricsEndpoints:
    # The dashboards and alerts tell clusters apart by the label `job`.
    - relabelings:
        - sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_label_app_kubernetes_io_name]
          separator: /
          targetLabel: job
      port: ops
      path: /metrics
