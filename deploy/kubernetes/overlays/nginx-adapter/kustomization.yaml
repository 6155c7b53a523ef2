# The official image of nginx, with an adapter that serves its metrics and its health (docs/adapters.md). A separate container
# cannot read the output of nginx. To convert the logs too, use the image of deploy/compose/nginx instead of both containers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - deployment.yaml
  - ../../../../examples/nginx
images:
  - name: quorate/quorate
    newTag: 0.2.0
  - name: nginx
    newTag: 1.28.0
