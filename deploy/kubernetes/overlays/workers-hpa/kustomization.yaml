# Workers that scale with their CPU usage. Use this for CPU-bound jobs and for clusters without KEDA.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - ../../base/workers
  - autoscaler.yaml
images:
  - name: example/worker
    newTag: 0.2.0
