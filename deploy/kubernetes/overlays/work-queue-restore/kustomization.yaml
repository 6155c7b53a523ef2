# Creates the volume of the first replica from a backup: see docs/kustomize.md, "Restoring a backup". The claim quorate-backups
# must contain the file queue.backup, which user 65532 can read.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - volume.yaml
  - job.yaml
images:
  - name: quorate/quorate
    newTag: 0.2.0
