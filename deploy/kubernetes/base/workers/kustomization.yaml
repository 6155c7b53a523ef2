# Workers: an application image that contains the static binary of quorate/quorate (deploy/worker/README.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
configMapGenerator:
  - name: quorate-workers
    envs: [settings.env]
# Every file contains its selectors. If kustomize added them, it would also change the selectors of network policies,
# which would then match other pods.
labels:
  - includeTemplates: true
    pairs:
      app.kubernetes.io/part-of: quorate
