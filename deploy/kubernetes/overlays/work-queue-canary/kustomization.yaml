# Runs a new version on the last replica only. Check it, and then remove the partition. To go back, apply the old files, if no
# machine level of the new version is active (docs/upgrading.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../work-queue
# The tag of the new version. The pattern matches the image whatever `newName` is in ../work-queue.
images:
  - name: ".*"
    newTag: 0.2.0
patches:
  - target: { kind: StatefulSet, name: quorate-work-queue }
    patch: |
      - op: add
        path: /spec/updateStrategy/rollingUpdate
        value: { partition: 2 }
