# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: quorate-workers
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  scaleTargetRef:
    name: quorate-workers
  minReplicaCount: 0
  maxReplicaCount: 50
  pollingInterval: 5
  cooldownPeriod: 300
  # Leased jobs count too, so that workers are not removed while they run the last jobs.
  triggers:
    - type: metrics-api
      metadata:
        url: https://quorate-work-queue.quorate:7072/v1/queues/jobs/scaling?slots=2
        valueLocation: desired_workers
        # The response contains the number of workers.
        targetValue: "1"
        # KEDA trusts the authority only in the mode tls, which needs a certificate even if the server asks for none.
        authMode: bearer,tls
      authenticationRef:
        name: quorate-workers
  fallback:
    failureThreshold: 3
    replicas: 2
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: quorate-workers
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  secretTargetRef:
    - { parameter: token, name: quorate-work-queue-client, key: token }
    - { parameter: ca, name: quorate-work-queue-client, key: ca.crt }
    - { parameter: cert, name: quorate-work-queue-client, key: client.crt }
    - { parameter: key, name: quorate-work-queue-client, key: client.key }
