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
{{- $all = append $all (dict "pattern" "scatter-gather" "name" (printf "%s-scatter-gather" .Release.Name) "values" .Values.scatterGather "nodes" 0 "api" 7073) }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* A quantity such as 1.5Gi or 500m times a factor, rounded up to an integer. Takes (list TEXT FACTOR). */}}
{{- define "quorate.quantity" -}}
{{- $text := index . 0 | toString }}{{ $unit := regexFind "[A-Za-z]*$" $text }}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf (trimSuffix $unit $text) (get $units $unit) (index . 1) | ceil | int64 }}
{{- end }}

{{/* The part of a pod that all pods share. Takes (list $ VALUES). */}}
{{- define "quorate.pod" -}}
{{- $root := index . 0 }}{{ $values := index . 1 }}{{ $secrets := $root.Values.image.pullSecrets | default list }}
{{- range ($root.Values.global).imagePullSecrets }}
{{- if kindIs "map" . }}{{ $secrets = append $secrets .name }}{{ else }}{{ $secrets = append $secrets . }}{{ end }}
{{- end -}}
enableServiceLinks: false
{{ include "quorate.podSecurity" . }}
{{- with uniq $secrets }}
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

{{/* A container that runs one command of `quorate`. */}}
{{- define "quorate.tool" -}}
{{ include "quorate.image" (list . (include "quorate.toolImage" .)) }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  requests: { cpu: 50m, memory: 32Mi }
  limits: { memory: 256Mi }
{{ include "quorate.containerSecurity" (list .) }}
{{- end }}

{{/* The mounts of a server for `roles` and `extraVolumeMounts`, or nothing. Takes its values. */}}
{{- define "quorate.extraMounts" -}}
{{- $all := .extraVolumeMounts | default list }}
{{- if .roles }}{{ $all = append $all (dict "name" "roles" "mountPath" "/run/quorate/roles" "readOnly" true) }}{{ end }}
{{- with $all }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* Their volumes, or nothing. Takes (list NAME VALUES). */}}
{{- define "quorate.extraVolumes" -}}
{{- $values := index . 1 }}{{ $all := $values.extraVolumes | default list }}
{{- if $values.roles }}{{ $all = append $all (dict "name" "roles" "configMap" (dict "name" (printf "%s-roles" (index . 0)))) }}{{ end }}
{{- with $all }}{{ toYaml . }}{{ end }}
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

{{/* What follows the name of a Service in other namespaces. A host name in a certificate cannot end with a number. */}}
{{- define "quorate.shortDomain" -}}
{{ .Release.Namespace }}{{ if regexMatch "^[0-9]+$" .Release.Namespace }}.svc{{ end }}
{{- end }}

{{/* The host names of the API of a pattern, as a list. Takes (list $ PATTERN). */}}
{{- define "quorate.hosts" -}}
{{- $root := index . 0 }}{{ $it := index . 1 }}{{ $space := $root.Release.Namespace }}
{{- $hosts := $root.Values.tls.hosts }}{{ $namedPods := ternary 0 (int $it.nodes) (not (empty $it.postgres)) }}
{{- range compact (list $it.name (ternary (printf "*.%s-peers" $it.name) "" (gt $namedPods 0))) }}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . (include "quorate.shortDomain" $root)) (printf "%s.%s.svc" . $space) (printf "%s.%s.svc.%s" . $space $root.Values.clusterDomain)) }}
{{- end }}
{{- range until $namedPods }}{{ $hosts = append $hosts (printf "%s-%d.%s-peers" $it.name . $it.name) }}{{ end }}
{{- toJson (without (uniq $hosts) (printf "*.%s-peers" $it.name)) }}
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
    {{- include "quorate.authorities" (list (index . 0) $name false) | nindent 4 }}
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
    {{- include "quorate.authorities" (list (index . 0) $name $optional) | nindent 4 }}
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
  {{- include "quorate.metadata" (list $root $name (dict "annotations" (merge (dict) $all (index . 4)))) | nindent 2 }}
{{- if index . 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quorate.metadata" (list $root $name (dict "annotations" $all)) | nindent 2 }}
rules: {{- toYaml (index . 2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quorate.metadata" (list $root $name (dict "annotations" $all)) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ quote $root.Release.Namespace }}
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

{{/* The rule that lets a client reach the API of a pattern. Takes the pattern. */}}
{{- define "quorate.egressToApi" -}}
- to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/name: {{ .name }}
  ports:
    - { protocol: TCP, port: {{ .api }} }
{{- end }}

{{/* Takes a list of rules, and adds the one for DNS. */}}
{{- define "quorate.egress" -}}
# DNS servers have different names, ports and places, for example on the host of the pod.
- ports:
    - { protocol: UDP, port: 53 }
    - { protocol: TCP, port: 53 }
    - { protocol: UDP, port: 5353 }
    - { protocol: TCP, port: 5353 }
{{- with . }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The host on which the programs listen. On [::], a program also accepts IPv4, and works on a host without IPv6. */}}
{{- define "quorate.listenHost" -}}
{{ .Values.listenAddress | default "::" | contains ":" | ternary "[::]" "0.0.0.0" }}
{{- end }}
