# An application of which one instance leads at a time. The sidecar campaigns with the name of the pod while the health endpoint of
# the application returns 2xx. The application asks http://127.0.0.1:7071/ for the leader (docs/leader-election.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorate
resources:
  - deployment.yaml
images:
  - name: quorate/leader-election
    newTag: 0.2.0
  - name: example/app
    newTag: 0.2.0
