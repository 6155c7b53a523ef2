# An application of which one instance leads at a time, without servers of Quorate. app.yaml also works without kustomize.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - app.yaml
images:
  - name: quorate/leader-election
    newTag: 0.2.0
  - name: example/app
    newTag: 0.2.0
