{{- define "quorate.replicaSettings" -}}
{{- $root := index . 0 }}{{ $it := index . 1 }}{{ $values := $it.values }}
{{- if $it.postgres }}
{{- /* Every user can write to the root of an emptyDir. The process creates this directory for itself. */ -}}
QUORATE_DATA_DIR: "/var/lib/quorate/cache"
QUORATE_PEER_TLS_CERT: "/run/quorate/peer/{{ $it.name }}-0.crt"
QUORATE_PEER_TLS_KEY: "/run/quorate/peer/{{ $it.name }}-0.key"
{{- else }}
{{- $peers := list }}
{{- range until 3 }}{{ $peers = append $peers (printf "%d=%s-%d.%s-peers:%v" (add1 .) $it.name . $it.name $it.peer) }}{{ end -}}
QUORATE_NODE_ID: "ordinal"
QUORATE_PEERS: {{ join "," $peers | quote }}
QUORATE_JOIN: "{{ $it.name }}:{{ $it.api }}"
QUORATE_STATEFUL_SET: "{{ $it.name }}"
QUORATE_CHANGE_MEMBERS_AUTOMATICALLY: "{{ $values.changeMembersAutomatically }}"
QUORATE_RAFT_TIMEOUT_MS: "{{ int64 $values.raftTimeoutMs }}"
{{- end }}
{{- $host := include "quorate.listenHost" $root }}
QUORATE_LISTEN: "{{ $host }}:{{ $it.api }}"
QUORATE_OPS_LISTEN: "{{ $host }}:{{ $it.ops }}"
QUORATE_PEER_LISTEN: "{{ $host }}:{{ $it.peer }}"
QUORATE_TOKEN_FILE: "/run/quorate/api/token"
QUORATE_TLS_CERT: "/run/quorate/api/tls.crt"
QUORATE_TLS_KEY: "/run/quorate/api/tls.key"
QUORATE_PEER_TLS_CA: "/run/quorate/peer/ca.crt"
QUORATE_SERVERS: "https://localhost:{{ $it.api }}"
QUORATE_SERVERS_CA: "/run/quorate/peer/ca.crt"
QUORATE_SERVERS_TOKEN_FILE: "/run/quorate/api/token"
QUORATE_SHUTDOWN_GRACE_MS: "{{ mul (sub $values.terminationGracePeriodSeconds 10) 1000 }}"
{{- if $values.roles }}
QUORATE_ROLES_FILE: "/run/quorate/roles/roles.toml"
{{- end }}
{{- with $values.backup.url }}
QUORATE_BACKUP: {{ quote . }}
QUORATE_BACKUP_EVERY_MS: "{{ int64 $values.backup.everyMs }}"
QUORATE_BACKUP_KEEP: "{{ int64 $values.backup.keep }}"
{{- end }}
{{- if and (eq $it.pattern "work-queue") (include "quorate.blobs" $root) }}
QUORATE_BLOBS: {{ include "quorate.blobs" $root | quote }}
{{- end }}
{{- end }}

{{- /* No setting depends on the number of replicas, so that a change of that number restarts no pod. */}}
{{- range include "quorate.replicated" . | fromJsonArray }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- /* The command line reads the version for its advice. On a pod, a new version would cause a restart. */}}
  {{- $labels := dict "quorate.dev/chart-version" (splitList "+" $.Chart.Version | first) }}
  {{- include "quorate.metadata" (list $ .name (dict "labels" $labels)) | nindent 2 }}
data:
  {{- include "quorate.replicaSettings" (list $ .) | nindent 2 }}
{{- end }}
