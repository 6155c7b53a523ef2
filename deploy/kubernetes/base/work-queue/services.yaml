# Generated from the chart by deploy/helm/render-bases.sh.
# For replicas: the names of single pods. It includes pods that are not ready, because a cluster needs them to bootstrap.
apiVersion: v1
kind: Service
metadata:
  name: quorate-work-queue-peers
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate-work-queue
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: peer
      port: 7272
      targetPort: peer
    - name: api
      port: 7072
      targetPort: api
---
# For clients: every replica that is ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-work-queue
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate-work-queue
  ports:
    - name: api
      port: 7072
      targetPort: api
      appProtocol: https
