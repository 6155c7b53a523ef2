# The values of the Helm chart for `make demo-kubernetes`.
blobs:
  existingClaim: films
workers:
  - name: transcode
    image: example/transcode:0.1.2
    hasQuorate: true
    command: [/transcode, item]
    args: [--progress-total, /frames]
    replicas: 3
    resources:
      requests: { cpu: 250m, memory: 256Mi }
      limits: { memory: 1Gi }
    affinity:
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate-transcode
