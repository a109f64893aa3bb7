{{- /* Which clients may call pods-api: access.rules, and after them one rule for each entry of access.accounts. */}}

{{- /* The rules of access.accounts, with `;` between them. Helm can leave a removed entry in the map as null. */}}
{{- define "pods-api.accountRules" -}}
{{- $rules := list }}
{{- range $entry := .Values.access.accounts }}
{{- if $entry }}
{{- /* A rule with any option has the method metadata only if it names it. */}}
{{- $methods := $entry.methods | default (list "list" "get" "watch" "lookup" "metadata") }}
{{- $rule := printf "serviceaccount=%s,methods=%s" $entry.serviceAccount (join "+" $methods) }}
{{- with $entry.namespaces }}{{ $rule = printf "%s,namespaces=%s" $rule (join "+" .) }}{{ end }}
{{- with $entry.fields }}{{ $rule = printf "%s,fields=%s" $rule (join "+" .) }}{{ end }}
{{- if ne (toString $entry.profile) "" }}{{ $rule = print $rule ",profile=no-env" }}{{ end }}
{{- $rules = append $rules $rule }}
{{- end }}
{{- end }}
{{- join ";" $rules }}
{{- end }}

{{- /* All rules, with `;` between them. Empty for the server's default, which admits root. */}}
{{- define "pods-api.accessRules" -}}
{{- $rules := .Values.access.rules | default list }}
{{- with include "pods-api.accountRules" . }}
{{- if include "pods-api.hasExtraSetting" (list $ "allow") }}
{{- fail "access.accounts has no effect while extraArgs or extraEnv has access rules; move those to access.rules" }}
{{- end }}
{{- $rules = append ($rules | default (list "uid=0")) . }}
{{- end }}
{{- include "pods-api.withNarrowRules" (list . (join ";" $rules)) }}
{{- end }}

{{- /* The mode of the sockets. Empty for the server's default. */}}
{{- define "pods-api.socketMode" -}}
{{- $access := .Values.access }}
{{- $hasMode := or $access.socketMode (include "pods-api.hasExtraSetting" (list . "socket-mode")) }}
{{- $hasGroup := or (not (kindIs "invalid" $access.socketGroup)) (include "pods-api.hasExtraSetting" (list . "socket-group")) }}
{{- if or $hasMode $hasGroup (not (include "pods-api.accountRules" .)) }}
{{- $access.socketMode | default "" }}
{{- else if $access.rules }}
{{- fail "the agents in access.accounts need permission to connect, and then access.rules could admit others, too; use --set-string access.socketMode=0666 to let every user connect, or 0600 for root alone, or set access.socketGroup" }}
{{- else -}}
0666
{{- end }}
{{- end }}

{{- /* The name of access.accounts in the values of the release. That of a subchart begins with the names of the charts. */}}
{{- define "pods-api.accountsValue" -}}
{{- $charts := .Template.BasePath | trimSuffix "/templates" | splitList "/charts/" | rest }}
{{- append $charts "access.accounts" | join "." }}
{{- end }}
