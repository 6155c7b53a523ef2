{{/* Fails unless the values of a work queue on PostgreSQL fit together. No message shows the URL. Takes .Values.workQueue. */}}
{{- define "quorate.checkPostgres" -}}
{{- if eq (empty .postgres.url) (empty .postgres.urlSecret) }}
{{- fail "set exactly one of workQueue.postgres.url and workQueue.postgres.urlSecret" }}
{{- end }}
{{- with .postgres.url }}
{{- if not (regexMatch "^postgres(ql)?://" .) }}
{{- fail "workQueue.postgres.url is not a URL of PostgreSQL; write postgres://USER@HOST/DATABASE" }}
{{- end }}
{{- if regexMatch "^[a-z]+://[^/?:]*:[^?]*@|[?&]((ssl)?password|oauth_client_secret|scram_[a-z]+_key)=" . }}
{{- fail "workQueue.postgres.url has a password, which the Deployment would show; move it to workQueue.postgres.passwordSecret" }}
{{- end }}
{{- if and $.postgres.caSecret (regexMatch "[?&](sslrootcert=|sslmode=disable)" .) }}
{{- fail "workQueue.postgres.caSecret names the authority of the database; remove sslrootcert and sslmode=disable from the URL" }}
{{- end }}
{{- end }}
{{- if .restore.from }}
{{- fail "the chart cannot restore into PostgreSQL; remove workQueue.restore, and run `quorate cluster restore work-queue --from FILE --store URL` before the installation" }}
{{- end }}
{{- /* A template cannot tell a default from a value that was set, so these repeat the defaults of values.yaml. */}}
{{- if or .storage.className (ne (.storage.size | default "10Gi") "10Gi") }}
{{- fail "with PostgreSQL, the pods have only a cache in an emptyDir; remove workQueue.storage, and request ephemeral-storage in workQueue.resources" }}
{{- end }}
{{- if ne (int (.raftTimeoutMs | default 1000)) 1000 }}
{{- fail "a queue on PostgreSQL does not use Raft; remove workQueue.raftTimeoutMs" }}
{{- end }}
{{- if eq (toString .changeMembersAutomatically) "false" }}
{{- fail "a queue on PostgreSQL has no members; remove workQueue.changeMembersAutomatically" }}
{{- end }}
{{- end }}

{{/* The variables that name the database. Takes .Values.workQueue.postgres. */}}
{{- define "quorate.postgresEnv" -}}
{{- $url := .url | default "$(POSTGRES_URI)" }}
{{- if .caSecret }}
{{- /* sslmode is last, so that it also applies if the URL in a Secret has parameters and the first addition is lost. */}}
{{- $mode := regexMatch "[?&]sslmode=" $url | ternary "" "&sslmode=verify-full" }}
{{- $url = printf "%s%ssslrootcert=/run/quorate/postgres/ca.crt%s" $url (contains "?" $url | ternary "&" "?") $mode }}
{{- end }}
{{- with .urlSecret -}}
- name: POSTGRES_URI
  valueFrom:
    secretKeyRef: { name: {{ quote . }}, key: uri }
{{ end -}}
- name: QUORATE_STORE
  value: {{ quote $url }}
{{- if .passwordSecret }}
- name: QUORATE_STORE_PASSWORD_FILE
  value: /run/quorate/postgres/password
{{- end }}
{{- end }}

{{/*
The sources of the volume at /run/quorate/postgres, or nothing. It has only these keys, because the Secret of an authority can
also have its private key. Takes a pattern.
*/}}
{{- define "quorate.postgresFiles" -}}
{{- if .postgres }}
{{- range $key, $secret := dict "ca.crt" .values.postgres.caSecret "password" .values.postgres.passwordSecret }}
{{- if $secret }}
- secret: { name: {{ quote $secret }}, items: [{ key: {{ $key }}, path: {{ $key }} }] }
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The ports of the database, as a list. 5432 is always among them, because a network policy sees the port of the pod behind a
Service. Takes .Values.workQueue.postgres.
*/}}
{{- define "quorate.postgresPorts" -}}
{{- $url := .url | default "" }}{{ $ports := list 5432 }}
{{- $hosts := regexReplaceAll "^[a-z]+://([^/?]*@)?([^/?]*).*" $url "${2}" }}
{{- range concat (regexFindAll ":[0-9]+(,|$)" $hosts -1) (regexFindAll "[?&]port=[0-9,]+" $url -1) }}
{{- range regexFindAll "[0-9]+" . -1 }}{{ $ports = append $ports (atoi .) }}{{ end }}
{{- end }}
{{- toJson (uniq $ports) }}
{{- end }}

{{/*
Fails if an upgrade would replace the running work queue by one with the other kind of log, which has none of its jobs. A forgotten
value is enough for that. `helm template` sees no cluster, and never fails here. Takes (list $ PATTERN).
*/}}
{{- define "quorate.checkSameLog" -}}
{{- $release := (index . 0).Release }}{{ $it := index . 1 }}
{{- if and $release.IsUpgrade (eq $it.pattern "work-queue") }}
{{- if lookup "apps/v1" (ternary "StatefulSet" "Deployment" $it.postgres) $release.Namespace $it.name }}
{{- $fix := ternary "on its volumes; remove workQueue.postgres" "in PostgreSQL; set workQueue.postgres again" $it.postgres }}
{{- fail (printf "this upgrade would start a queue without the jobs of %s, which are %s, or take a backup, uninstall the release and restore the backup" $it.name $fix) }}
{{- end }}
{{- end }}
{{- end }}
