# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: v1
kind: Service
metadata:
  name: quorate-scatter-gather
  labels:
    app.kubernetes.io/part-of: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate-scatter-gather
  ports:
    - name: api
      port: 7073
      targetPort: api
      appProtocol: https
