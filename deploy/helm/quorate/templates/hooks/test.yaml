{{- range include "quorate.replicated" . | fromJsonArray }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ .name }}-test
  namespace: {{ quote $.Release.Namespace }}
  {{- /* The pod stays after a success, because `helm test --logs` of Helm 3 reads its log only then. */}}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- include "quorate.hookPodMetadata" (list $ (printf "%s-test" .name) (dict "quorate.dev/client" .pattern) $hook) | nindent 2 }}
spec:
  {{- include "quorate.jobPod" $ | nindent 2 }}
  automountServiceAccountToken: false
  containers:
    - name: test
      {{- include "quorate.tool" $ | nindent 6 }}
      args: [cluster, status]
      env: {{- include "quorate.clientEnv" . | nindent 8 }}
      volumeMounts:
        - { name: client, mountPath: /run/quorate/{{ .name }}, readOnly: true }
  volumes:
    - name: client
      {{- include "quorate.secretVolume" (list $ .name "client") | nindent 6 }}
{{- end }}
