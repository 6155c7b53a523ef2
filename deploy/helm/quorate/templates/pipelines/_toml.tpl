{{/* A TOML document as JSON. An older Helm rejects the whole chart if a template names fromToml. Takes (list $ TEXT). */}}
{{- define "quorate.fromToml" -}}
{{ tpl "{{ fromToml .text | toJson }}" (dict "text" (index . 1) "Template" (index . 0).Template) }}
{{- end }}

{{/*
Rewrites TOML 1.1, which Quorate accepts, as TOML 1.0, which is all that Helm reads before 3.20 and in 4.0. An inline table loses its
line feeds, its comments and its last comma, and \e and \xHH become \u. The line feeds follow the table, so that later errors keep
their line numbers. Takes the text.
*/}}
{{- define "quorate.asToml10" -}}
{{- $strings := `"""(?:\\.|[^\\])*?"{3,5}|'''.*?'{3,5}|"(?:\\.|[^"\\\n])*"|'[^'\n]*'` }}
{{- $depth := 0 }}{{ $comma := "" }}{{ $lineFeeds := "" }}
{{- range regexFindAll (print `(?s)` $strings `|#[^\n]*|[^"'#{},\n]+|.`) . -1 }}
{{- if eq . "\n" }}
{{- $lineFeeds = print $lineFeeds "\n" }}
{{- if le $depth 0 }}{{ $lineFeeds }}{{ $lineFeeds = "" }}{{ end }}
{{- else if and (gt $depth 0) (eq . ",") }}
{{- $comma = print $comma "," }}
{{- else if and (trim .) (not (hasPrefix "#" .)) }}
{{- if eq . "{" }}{{ $depth = add1 $depth }}{{ else if eq . "}" }}{{ $depth = sub $depth 1 }}{{ $comma = trimSuffix "," $comma }}{{ end }}
{{- $comma }}{{ $comma = "" }}
{{- if hasPrefix `"` . }}{{ replace `\\` `\u005C` . | replace `\e` `\u001B` | replace `\x` `\u00` }}{{ else }}{{ . }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
