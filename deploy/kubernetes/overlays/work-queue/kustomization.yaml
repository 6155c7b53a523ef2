# A production cluster of the work queue. Create the namespace and these secrets first (docs/kustomize.md):
#   quorate-work-queue-peer   ca.crt, and quorate-work-queue-N.crt/.key for each replica
#   quorate-work-queue-api    tls.crt, tls.key, token
# No overlay contains the namespace, because deleting one would then delete the others and their volumes. Version 0.1.0
# contained it: before a tool that prunes applies this version, add the namespace to your own files.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - ../../base/work-queue
images:
  - name: quorate/work-queue
    newTag: 0.2.0
