# Generated from the chart by deploy/helm/render-bases.sh.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate-scatter-gather
  labels:
    app.kubernetes.io/part-of: quorate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate-scatter-gather
  labels:
    app.kubernetes.io/part-of: quorate
rules:
  - apiGroups:
    - discovery.k8s.io
    resources:
    - endpointslices
    verbs:
    - list
    - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate-scatter-gather
  labels:
    app.kubernetes.io/part-of: quorate
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: quorate-scatter-gather }
subjects:
  - kind: ServiceAccount
    name: quorate-scatter-gather
