# A production cluster of leader election. Create the namespace and these secrets first (docs/kustomize.md):
#   quorate-leader-election-peer   ca.crt, and quorate-leader-election-N.crt/.key for each replica
#   quorate-leader-election-api    tls.crt, tls.key, token
# No overlay contains the namespace, because deleting one would then delete the others and their volumes. Version 0.1.0
# contained it: before a tool that prunes applies this version, add the namespace to your own files.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - ../../base/leader-election
images:
  - name: quorate/leader-election
    newTag: 0.2.0
