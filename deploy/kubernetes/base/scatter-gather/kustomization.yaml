# Roots of scatter/gather. They are stateless, and their number can follow the load.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
  - disruption.yaml
  - network.yaml
  - access.yaml
configMapGenerator:
  - name: quorate-scatter-gather
    envs: [settings.env]
# Every file contains its selectors. If kustomize added them, it would also change the selectors of network policies,
# which would then match other pods.
labels:
  - includeTemplates: true
    pairs:
      app.kubernetes.io/part-of: quorate
