# The values of the Helm chart for the workers of the transcoder. Set the store and the image.
blobs:
  # Your claim of a volume with ReadWriteMany. For a bucket, replace this line with the next two.
  existingClaim: films
#  url: s3://my-bucket/blobs
#bucketSecret: my-bucket  # a Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION

# IPv6 and IPv4.
listenAddress: "::"

workers:
  - name: transcode
    # Built from the Dockerfile of the transcoder.
    image: example/transcode:0.2.0
    hasQuorate: true
    command: [/transcode, item]
    args: [--progress-total, /frames]
    replicas: 3
    # A pod runs one job at a time. Pictures above 1080p can need more memory.
    # ephemeral-storage is the work space, which needs room for the largest film and its chunks.
    resources:
      requests: { cpu: "1", memory: 1Gi, ephemeral-storage: 10Gi }
      limits: { memory: 4Gi, ephemeral-storage: 100Gi }
    affinity:
      podAntiAffinity:
        preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate-transcode
