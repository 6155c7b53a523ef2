{{- /* Takes (list $ NAME FIELDS). */}}
{{- define "quorate.certificate" }}
{{- $root := index . 0 }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $root (index . 1)) | nindent 2 }}
spec:
  secretName: {{ index . 1 }}-tls
  commonName: {{ index . 1 }}
  duration: {{ mul $root.Values.tls.days 24 }}h0m0s
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8 }
  issuerRef: {{ toJson $root.Values.tls.issuerRef }}
  {{- toYaml (index . 2) | nindent 2 }}
{{- end }}

{{- if and (.Values.tls.caBundle).name (ne .Values.tls.source "cert-manager") }}
{{- fail "tls.caBundle needs tls.source=cert-manager; with another source, append the authorities to ca.crt in the Secrets" }}
{{- end }}
{{- if eq .Values.tls.source "cert-manager" }}
{{- $_ := required "tls.source=cert-manager needs tls.issuerRef.name" .Values.tls.issuerRef.name }}
{{- range $it := include "quorate.patterns" . | fromJsonArray }}
{{- $hosts := list "localhost" }}{{ $addresses := list "127.0.0.1" }}
{{- range include "quorate.hosts" (list $ $it) | fromJsonArray }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end }}
{{- end }}
{{- include "quorate.certificate" (list $ (printf "%s-api" $it.name) (dict "dnsNames" $hosts "ipAddresses" $addresses "usages" (list "digital signature" "server auth"))) }}
{{- range until (int $it.nodes) }}
{{- $uris := list (printf "quorate://%s/node/%d" $it.name (add1 .)) }}
{{- include "quorate.certificate" (list $ (printf "%s-%d" $it.name .) (dict "uris" $uris "usages" (list "digital signature" "server auth" "client auth"))) }}
{{- end }}
{{- if eq $it.pattern "work-queue" }}
{{- $uris := list (printf "quorate://%s/client/keda" $it.name) }}
{{- include "quorate.certificate" (list $ (printf "%s-client" $it.name) (dict "uris" $uris "usages" (list "digital signature" "client auth"))) }}
{{- end }}
{{- end }}
{{- end }}
