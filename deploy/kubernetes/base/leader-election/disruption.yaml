# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-leader-election
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  # Hosts are drained one pod at a time. This does not limit a rolling update.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-leader-election
