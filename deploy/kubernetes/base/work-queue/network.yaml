# Generated from the chart by deploy/helm/render-bases.sh.
# Only replicas can reach the peer port, only pods with the label of a client the API, and only monitoring the metrics.
# A new replica finds the members through their API. Monitoring can reach the API too, because KEDA reads it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate-work-queue
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate-work-queue
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-work-queue
      ports:
        - { protocol: TCP, port: 7272 }
        - { protocol: TCP, port: 7072 }
    - from:
        - podSelector:
            matchLabels:
              quorate.dev/client: work-queue
        - namespaceSelector:
            matchLabels:
              quorate.dev/clients: "true"
          podSelector:
            matchLabels:
              quorate.dev/client: work-queue
      ports:
        - { protocol: TCP, port: 7072 }
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: 7172 }
        - { protocol: TCP, port: 7072 }
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-work-queue
      ports:
        - { protocol: TCP, port: 7272 }
        - { protocol: TCP, port: 7072 }
    # DNS servers have different names, ports and places, for example on the host of the pod.
    - ports:
        - { protocol: UDP, port: 53 }
        - { protocol: TCP, port: 53 }
        - { protocol: UDP, port: 5353 }
        - { protocol: TCP, port: 5353 }
    - ports:
      - port: 443
        protocol: TCP
      - port: 6443
        protocol: TCP
      - port: 8443
        protocol: TCP
      - port: 16443
        protocol: TCP
      - port: 4317
        protocol: TCP
      - port: 4318
        protocol: TCP
