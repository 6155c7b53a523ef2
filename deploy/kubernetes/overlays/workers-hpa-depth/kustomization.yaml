# Workers that scale with the depth of their queue, without KEDA. This needs the overlay `monitoring`, and prometheus-adapter with
# the rule in docs/observability.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../workers-hpa
patches:
  - target: { kind: HorizontalPodAutoscaler }
    # `averageValue` is the number of jobs that a worker runs at the same time (`--slots`).
    patch: |
      - op: replace
        path: /spec/metrics
        value:
          - type: External
            external:
              metric:
                name: quorate_queue_depth
                selector: { matchLabels: { queue: jobs } }
              target: { type: AverageValue, averageValue: "2" }
