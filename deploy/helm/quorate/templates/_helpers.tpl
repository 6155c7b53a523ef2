{{/*
The enabled patterns with replicas, as a list. `postgres` is whether the log is in PostgreSQL. `nodes` is the number of peer
certificates: one for each possible member of Raft, or one that all pods share.
*/}}
{{- define "quorate.replicated" -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$" .Release.Name) }}
{{- fail "the names of Services and pods begin with the name of the release; use at most 30 letters, digits and dashes, and begin with a letter" }}
{{- end }}
{{- if .Values.leaderElection.postgres }}
{{- fail "elections in PostgreSQL need no servers; remove leaderElection.postgres, and set QUORATE_STORE in the sidecars" }}
{{- end }}
{{- $all := list }}
{{- range list (list "work-queue" .Values.workQueue 2 "workQueue") (list "leader-election" .Values.leaderElection 1 "leaderElection") }}
{{- $pattern := index . 0 }}{{ $values := index . 1 }}{{ $n := index . 2 }}
{{- if $values.enabled }}
{{- $postgres := not (empty (compact (values ($values.postgres | default dict)))) }}
{{- if $postgres }}
{{- include "quorate.checkPostgres" $values }}
{{- else if not (has (int $values.replicas) (list 3 5)) }}
{{- fail (printf "Raft needs 3 or 5 replicas; change %s.replicas" (index . 3)) }}
{{- end }}
{{- $all = append $all (dict "pattern" $pattern "name" (printf "%s-%s" $.Release.Name $pattern) "values" $values "postgres" $postgres "nodes" (ternary 1 5 $postgres) "api" (add 7070 $n) "ops" (add 7170 $n) "peer" (add 7270 $n)) }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* Those of them that replicate with Raft, as a list. */}}
{{- define "quorate.raft" -}}
{{- $all := list }}
{{- range include "quorate.replicated" . | fromJsonArray }}{{ if not .postgres }}{{ $all = append $all . }}{{ end }}{{ end }}
{{- toJson $all }}
{{- end }}

{{/* All enabled patterns, as a list. */}}
{{- define "quorate.patterns" -}}
{{- $all := include "quorate.replicated" . | fromJsonArray }}
{{- if .Values.scatterGather.enabled }}
{{- $all = append $all (dict "pattern" "scatter-gather" "name" (printf "%s-scatter-gather" .Release.Name) "nodes" 0 "api" 7073) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The entries of `workers` with their defaults, as a list. An entry's own resources replace all default ones. */}}
{{- define "quorate.workers" -}}
{{- $all := list }}
{{- range .Values.workers }}
{{- if not $.Values.workQueue.enabled }}{{ fail "workers need workQueue.enabled=true" }}{{ end }}
{{- $worker := deepCopy $.Values.workerDefaults }}
{{- range $key, $value := . }}{{ $_ := set $worker $key $value }}{{ end }}
{{- $scaling := deepCopy $.Values.workerDefaults.autoscaling }}
{{- range $key, $value := .autoscaling }}{{ $_ := set $scaling $key $value }}{{ end }}
{{- $_ := set $worker "autoscaling" $scaling }}
{{- $_ = set $worker "queue" ($worker.queue | default .name) }}
{{- $_ = set $worker "name" (printf "%s-%s" $.Release.Name .name) }}
{{- if has .name (list "work-queue" "leader-election" "scatter-gather" "fanouts") }}{{ fail (printf "the chart uses the name %s; give the worker another one" .name) }}{{ end }}
{{- range $all }}{{ if eq .name $worker.name }}{{ fail (printf "two workers have the name %s; give each its own, and the same queue if you wish" .name) }}{{ end }}{{ end }}
{{- $all = append $all $worker }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* Takes (list $ NAME). */}}
{{- define "quorate.metadata" -}}
name: {{ index . 1 }}
namespace: {{ (index . 0).Release.Namespace }}
labels:
  app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
  app.kubernetes.io/part-of: quorate
{{- end }}

{{/* The labels of a pod. The name contains the release, so selectors need no other label. Takes (list $ NAME). */}}
{{- define "quorate.podLabels" -}}
app.kubernetes.io/name: {{ index . 1 }}
app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}
app.kubernetes.io/part-of: quorate
{{- end }}

{{/* Takes (list $ REPOSITORY). */}}
{{- define "quorate.image" -}}
{{- $root := index . 0 }}{{ $image := $root.Values.image -}}
image: {{ with $image.registry }}{{ trimSuffix "/" . }}/{{ end }}{{ index . 1 }}:{{ $image.tag | default $root.Chart.AppVersion }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{/* The arguments that start the server of a pattern. Takes (list REPOSITORY PATTERN). */}}
{{- define "quorate.serve" -}}
args: [serve{{ if eq (base (index . 0)) "quorate" }}, {{ index . 1 }}{{ end }}]
{{- end }}

{{/* The part of a pod that all pods share. Takes (list $ VALUES). */}}
{{- define "quorate.pod" -}}
{{- $values := index . 1 }}{{ $user := $values.runAsUser | default 65532 | int64 -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: {{ $user }}
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- with (index . 0).Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The placement of the pods of Jobs, which is that of the first enabled pattern. */}}
{{- define "quorate.jobPod" -}}
{{- $first := include "quorate.replicated" . | fromJsonArray | first | default (dict "values" .Values.scatterGather) -}}
{{ include "quorate.pod" (list . (pick $first.values "nodeSelector" "tolerations")) }}
restartPolicy: Never
{{- end }}

{{- define "quorate.restricted" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* A container that runs one command of `quorate`. */}}
{{- define "quorate.tool" -}}
{{ include "quorate.image" (list . "quorate/quorate") }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: { cpu: 50m, memory: 32Mi }
  limits: { memory: 256Mi }
{{ include "quorate.restricted" . }}
{{- end }}

{{/* The probes of a server. */}}
{{- define "quorate.probes" -}}
startupProbe:
  httpGet: { path: /startupz, port: ops }
  periodSeconds: 1
  failureThreshold: 120
livenessProbe:
  # It does not depend on other pods, so that a lost majority restarts none.
  httpGet: { path: /livez, port: ops }
  periodSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet: { path: /readyz, port: ops }
  periodSeconds: 2
  failureThreshold: 2
# Endpoints are removed while the pod stops. Until then, it accepts requests.
lifecycle:
  preStop:
    sleep: { seconds: 5 }
{{- end }}

{{/* The host names of the API of a pattern, as a list. Takes (list $ PATTERN). */}}
{{- define "quorate.hosts" -}}
{{- $root := index . 0 }}{{ $it := index . 1 }}{{ $space := $root.Release.Namespace }}
{{- $hosts := $root.Values.tls.hosts }}{{ $namedPods := ternary 0 (int $it.nodes) (not (empty $it.postgres)) }}
{{- range compact (list $it.name (ternary (printf "*.%s-peers" $it.name) "" (gt $namedPods 0))) }}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . $space) (printf "%s.%s.svc" . $space) (printf "%s.%s.svc.%s" . $space $root.Values.clusterDomain)) }}
{{- end }}
{{- range until $namedPods }}{{ $hosts = append $hosts (printf "%s-%d.%s-peers" $it.name . $it.name) }}{{ end }}
{{- toJson (without $hosts (printf "*.%s-peers" $it.name)) }}
{{- end }}

{{/*
The source of a volume with the files of the Secret NAME-KIND. cert-manager writes a Secret for each certificate, and the volume
collects them. Takes (list $ NAME KIND), and OPTIONAL for a pod that must start before the Secrets exist.
*/}}
{{- define "quorate.secretVolume" -}}
{{- $name := index . 1 }}{{ $kind := index . 2 }}{{ $optional := eq (len .) 4 }}
{{- if ne (index . 0).Values.tls.source "cert-manager" -}}
secret:
  secretName: {{ $name }}-{{ $kind }}
  defaultMode: 0440
  {{- if $optional }}
  optional: true
  {{- end }}
{{- else -}}
projected:
  defaultMode: 0440
  sources:
    {{- if eq $kind "peer" }}
    - secret: { name: {{ $name }}-api-tls, items: [{ key: ca.crt, path: ca.crt }] }
    {{- $nodes := 0 }}
    {{- range include "quorate.replicated" (index . 0) | fromJsonArray }}{{ if eq .name $name }}{{ $nodes = int .nodes }}{{ end }}{{ end }}
    {{- range until $nodes }}
    - secret:
        name: {{ $name }}-{{ . }}-tls
        items: [{ key: tls.crt, path: {{ $name }}-{{ . }}.crt }, { key: tls.key, path: {{ $name }}-{{ . }}.key }]
    {{- end }}
    {{- else if eq $kind "api" }}
    - secret: { name: {{ $name }}-api, items: [{ key: token, path: token }] }
    - secret: { name: {{ $name }}-api-tls }
    {{- else }}
    - secret: { name: {{ $name }}-client, items: [{ key: token, path: token }] }
    - secret: { name: {{ $name }}-api-tls, items: [{ key: ca.crt, path: ca.crt }], optional: {{ $optional }} }
    {{- end }}
{{- end }}
{{- end }}

{{/* The variables of a client that mounts its Secret at /run/quorate/NAME. Takes a pattern. */}}
{{- define "quorate.clientEnv" -}}
- { name: QUORATE_SERVERS, value: "https://{{ .name }}:{{ .api }}" }
- { name: QUORATE_SERVERS_CA, value: /run/quorate/{{ .name }}/ca.crt }
- { name: QUORATE_SERVERS_TOKEN_FILE, value: /run/quorate/{{ .name }}/token }
{{- end }}

{{/* The URL of the blob store, or nothing. */}}
{{- define "quorate.blobs" -}}
{{- if and .Values.blobs.url .Values.blobs.existingClaim }}{{ fail "set blobs.url or blobs.existingClaim, but not both" }}{{ end }}
{{- ternary "file:///blobs" .Values.blobs.url (not (empty .Values.blobs.existingClaim)) }}
{{- end }}

{{/* A service account with these rules, if there are any. Takes (list $ NAME RULES ANNOTATIONS_OF_ALL ANNOTATIONS_OF_THE_ACCOUNT). */}}
{{- define "quorate.account" -}}
{{- $root := index . 0 }}{{ $name := index . 1 }}{{ $all := index . 3 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list $root $name) | nindent 2 }}
  {{- with merge (dict) $all (index . 4) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if index . 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quorate.metadata" (list $root $name) | nindent 2 }}
  {{- with $all }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
rules: {{- toYaml (index . 2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quorate.metadata" (list $root $name) | nindent 2 }}
  {{- with $all }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $root.Release.Namespace }}
{{- end }}
{{- end }}

{{/* The sources that may call the API of a pattern. Takes its name, such as work-queue. */}}
{{- define "quorate.clients" -}}
- podSelector:
    matchLabels:
      quorate.dev/client: {{ . }}
- namespaceSelector:
    matchLabels:
      quorate.dev/clients: "true"
  podSelector:
    matchLabels:
      quorate.dev/client: {{ . }}
{{- end }}

{{- define "quorate.egress" -}}
# DNS servers have different names, ports and places, for example on the host of the pod.
- ports:
    - { protocol: UDP, port: 53 }
    - { protocol: TCP, port: 53 }
    - { protocol: UDP, port: 5353 }
    - { protocol: TCP, port: 5353 }
{{- with .Values.networkPolicy.egress }}
{{ toYaml . }}
{{- end }}
{{- end }}
