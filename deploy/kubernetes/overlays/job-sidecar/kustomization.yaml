# A Job whose program calls the queue on localhost. The sidecar is an init container with restartPolicy: Always. It starts
# before the program, and Kubernetes stops it after the program has ended, so that the Job ends.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - job.yaml
images:
  - name: quorate/work-queue
    newTag: 0.2.0
  - name: example/producer
    newTag: 0.2.0
