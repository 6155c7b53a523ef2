# Three replicas of leader election. An overlay sets the namespace, the version and the secrets (see docs/kustomize.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
  - disruption.yaml
  - network.yaml
  - access.yaml
configMapGenerator:
  - name: quorate-leader-election
    envs: [settings.env]
# Every file contains its selectors. If kustomize added them, it would also change the selectors of network policies,
# which would then match other pods.
labels:
  - includeTemplates: true
    pairs:
      app.kubernetes.io/part-of: quorate
