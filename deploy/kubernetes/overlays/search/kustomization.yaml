# A search over three shards, with roots and leaves. Each leaf is the application of a shard with a gate as a native sidecar.
# The gate limits the load of the leaf and rejects requests that it cannot process in time. Create these secrets first
# (docs/kustomize.md):
#   quorate-scatter-gather-api   tls.crt, tls.key, token
#   quorate-leaf                 token
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - ../../base/scatter-gather
  - leaves.yaml
  - autoscaler.yaml
configMapGenerator:
  - name: quorate-fanouts
    files:
      - fanouts.json
images:
  - name: quorate/scatter-gather
    newTag: 0.2.0
  - name: example/leaf
    newTag: 0.2.0
patches:
  # The gates require a token, and the roots send it.
  - target:
      kind: Deployment
      name: quorate-scatter-gather
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env
        value: [{name: QUORATE_SERVERS_TOKEN_FILE, value: /run/quorate/leaf/token}]
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: leaf, mountPath: /run/quorate/leaf, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: leaf, secret: {secretName: quorate-leaf, defaultMode: 288}}
