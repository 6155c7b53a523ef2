# Like workers-keda, but KEDA uses the external scaler over gRPC, which notifies it of the first job. The replicas need the
# overlay work-queue-client-certificates, and the secret `quorate-keda` needs a client certificate. docs/observability.md has the commands.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../workers-keda
patches:
  - target: { kind: ScaledObject }
    patch: |
      - op: replace
        path: /spec/triggers
        value:
          - type: external-push
            metadata: { scalerAddress: "quorate-work-queue.quorate:7072", queue: jobs, slots: "2" }
            authenticationRef: { name: quorate-workers }
  - target: { kind: TriggerAuthentication }
    patch: |
      - op: replace
        path: /spec/secretTargetRef
        value:
          - { parameter: caCert, name: quorate-keda, key: ca.crt }
          - { parameter: tlsClientCert, name: quorate-keda, key: client-keda.crt }
          - { parameter: tlsClientKey, name: quorate-keda, key: client-keda.key }
  # The replicas require a certificate from each client.
  - target: { kind: Deployment, name: quorate-workers }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env
        value:
          - { name: QUORATE_SERVERS_CERT, value: /run/quorate/client/client.crt }
          - { name: QUORATE_SERVERS_KEY, value: /run/quorate/client/client.key }
