# The files of this example as a ConfigMap, for deploy/kubernetes/overlays/nginx-adapter.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
configMapGenerator:
  - name: nginx
    files: [adapters.toml, nginx.conf]
