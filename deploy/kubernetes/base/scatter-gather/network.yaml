# Generated from the chart by deploy/helm/render-bases.sh.
# Clients call roots, and roots call pods with the label of a leaf.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate-scatter-gather
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate-scatter-gather
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              quorate.dev/client: scatter-gather
        - namespaceSelector:
            matchLabels:
              quorate.dev/clients: "true"
          podSelector:
            matchLabels:
              quorate.dev/client: scatter-gather
      ports:
        - { protocol: TCP, port: 7073 }
    - from:
        - namespaceSelector:
            matchLabels:
              quorate.dev/monitoring: "true"
      ports:
        - { protocol: TCP, port: 7173 }
  egress:
    - to:
        - podSelector:
            matchLabels:
              quorate.dev/leaf: "true"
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
