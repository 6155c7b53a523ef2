# Workers that scale with the number of waiting jobs. KEDA queries /v1/queues/jobs/scaling. This needs KEDA 2.18 or later,
# the label `quorate.dev/monitoring: "true"` on its namespace, and client.crt and client.key in the secret quorate-work-queue-client.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - ../../base/workers
  - scaled-object.yaml
images:
  - name: example/worker
    newTag: 0.2.0
