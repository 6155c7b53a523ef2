{{- $queue := printf "%s-work-queue" .Release.Name }}
{{- range include "quorate.workers" . | fromJsonArray }}
{{- if and (ne .autoscaling.by "none") (gt (int .autoscaling.min) (int .autoscaling.max)) }}
{{- fail (printf "autoscaling.min of %s is above autoscaling.max, which is %v; raise that one" .name .autoscaling.max) }}
{{- end }}
{{- if eq .autoscaling.by "cpu" }}
{{- if not (or (dig "requests" "cpu" "" .resources) (dig "limits" "cpu" "" .resources)) }}
{{- fail (printf "autoscaling.by=cpu compares the usage with the request; set resources.requests.cpu of %s" .name) }}
{{- end }}
{{- if lt (int .autoscaling.min) 1 }}{{ fail "only autoscaling.by=keda can stop all workers; set autoscaling.min to 1 or more" }}{{ end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ .name }}
  minReplicas: {{ .autoscaling.min }}
  maxReplicas: {{ .autoscaling.max }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target:
          type: Utilization
          averageUtilization: {{ .autoscaling.cpuPercent }}
  behavior:
    scaleDown:
      # A worker finishes its jobs before it stops. Stopping a few at a time keeps most jobs running.
      stabilizationWindowSeconds: 300
      policies:
        - type: Pods
          value: 1
          periodSeconds: 60
{{- else if eq .autoscaling.by "keda" }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  scaleTargetRef:
    name: {{ .name }}
  minReplicaCount: {{ .autoscaling.min }}
  maxReplicaCount: {{ .autoscaling.max }}
  pollingInterval: 5
  cooldownPeriod: 300
  # Leased jobs count too, so that workers are not removed while they run the last jobs.
  triggers:
    - type: metrics-api
      metadata:
        url: https://{{ $queue }}.{{ include "quorate.shortDomain" $ }}:7072/v1/queues/{{ urlquery .queue }}/scaling?slots={{ .slots }}
        valueLocation: desired_workers
        # The response contains the number of workers.
        targetValue: "1"
        # KEDA trusts the authority only in the mode tls, which needs a certificate even if the server asks for none.
        authMode: bearer,tls
      authenticationRef:
        name: {{ .name }}
  fallback:
    failureThreshold: 3
    replicas: {{ min 2 .autoscaling.max | max .autoscaling.min }}
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  {{- include "quorate.metadata" (list $ .name) | nindent 2 }}
spec:
  {{- $ca := dict "kind" "Secret" "name" (printf "%s-client-tls" $queue) }}
  {{- if ($.Values.tls.caBundle).name }}{{ $ca = $.Values.tls.caBundle }}{{ end }}
  {{- $isSecret := eq (toString $ca.kind) "Secret" }}
  {{- $reference := printf "{ parameter: ca, name: %q, key: %q }" $ca.name ($ca.key | default "ca.crt") }}
  {{- if not $isSecret }}
  configMapTargetRef:
    - {{ $reference }}
  {{- end }}
  secretTargetRef:
    - { parameter: token, name: {{ $queue }}-client, key: token }
    {{- if eq $.Values.tls.source "cert-manager" }}
    {{- if $isSecret }}
    - {{ $reference }}
    {{- end }}
    - { parameter: cert, name: {{ $queue }}-client-tls, key: tls.crt }
    - { parameter: key, name: {{ $queue }}-client-tls, key: tls.key }
    {{- else }}
    - { parameter: ca, name: {{ $queue }}-client, key: ca.crt }
    - { parameter: cert, name: {{ $queue }}-client, key: client.crt }
    - { parameter: key, name: {{ $queue }}-client, key: client.key }
    {{- end }}
{{- end }}
{{- end }}
