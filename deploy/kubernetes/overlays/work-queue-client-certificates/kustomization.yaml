# A work queue that requires a certificate from each client, as KEDA's external scaler needs it. Replicas are clients too, when they
# join or run a command.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../work-queue
patches:
  - target: { kind: StatefulSet, name: quorate-work-queue }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: QUORATE_TLS_CA, value: /run/quorate/peer/ca.crt }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: QUORATE_SERVERS_CERT, value: /run/quorate/peer/$(POD_NAME).crt }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: QUORATE_SERVERS_KEY, value: /run/quorate/peer/$(POD_NAME).key }
