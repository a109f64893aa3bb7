{{- /* Which clients may call pods-api: the rules in access.rules, and the entries in access.accounts. */}}

{{- /*
The entries as JSON, by name. Each has its `name`, too. Helm can leave a removed entry or option in the values as null, and
those are left out.
*/}}
{{- define "pods-api.entries" -}}
{{- $entries := dict }}
{{- $names := dict }}
{{- range $name, $given := .Values.access.accounts }}
{{- if $given }}
{{- if hasKey $names $given.serviceAccount }}
{{- fail (printf "the entries %q and %q of %s both name the service account %s; keep one, and set the other to null with --reset-then-reuse-values" (get $names $given.serviceAccount) $name (include "pods-api.accountsValue" $) $given.serviceAccount) }}
{{- end }}
{{- $_ := set $names $given.serviceAccount $name }}
{{- $entry := dict "name" $name }}
{{- range $option, $value := $given }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $entry $option $value }}{{ end }}
{{- end }}
{{- $_ := set $entries $name $entry }}
{{- end }}
{{- end }}
{{- /* As with a rule, an entry for the account pods-api is repeated for the narrow one. */}}
{{- $own := print .Release.Namespace "/pods-api" }}
{{- if and (include "pods-api.hasNarrowAccounts" .) (hasKey $names $own) (not (hasKey $names (print $own "-narrow"))) }}
{{- $name := print (get $names $own) " (narrow)" }}
{{- $_ := set $entries $name (set (set (deepCopy (get $entries (get $names $own))) "name" $name) "serviceAccount" (print $own "-narrow")) }}
{{- end }}
{{- toJson $entries }}
{{- end }}

{{- /* Takes the name of an entry, and returns its key in the ConfigMap. The server skips a file whose name begins with a dot. */}}
{{- define "pods-api.entryFile" -}}
{{- if regexMatch "^[A-Za-z0-9][-._A-Za-z0-9]{0,200}$" . }}{{ . }}{{ else }}_{{ sha256sum . | trunc 32 }}{{ end }}.json
{{- end }}

{{- /* Where the server and the standby have the files of the entries. */}}
{{- define "pods-api.entriesDirectory" -}}
/etc/pods-api-accounts
{{- end }}

{{- /* The rules, with `;` between them. Empty for the server's default, which admits root of the node. */}}
{{- define "pods-api.accessRules" -}}
{{- include "pods-api.withNarrowRules" (list . (join ";" .Values.access.rules)) }}
{{- end }}

{{- /* The mode of the sockets. Empty for the server's default. */}}
{{- define "pods-api.socketMode" -}}
{{- $access := .Values.access }}
{{- $hasMode := or $access.socketMode (include "pods-api.hasExtraSetting" (list . "socket-mode")) }}
{{- $hasGroup := or (not (kindIs "invalid" $access.socketGroup)) (include "pods-api.hasExtraSetting" (list . "socket-group")) }}
{{- $isForOthers := false }}
{{- range $access.rules }}{{ if not (regexMatch "^(uid=0|node-root)(,|$)" .) }}{{ $isForOthers = true }}{{ end }}{{ end }}
{{- if or $hasMode $hasGroup (not (include "pods-api.entries" . | fromJson)) }}
{{- $access.socketMode | default "" }}
{{- else if or $isForOthers (include "pods-api.hasExtraSetting" (list . "allow")) }}
{{- fail "the agents in access.accounts need permission to connect, and then your access rules could admit others, too; use --set-string access.socketMode=0666 to let every user connect, or 0600 for root alone, or set access.socketGroup" }}
{{- else -}}
0666
{{- end }}
{{- end }}

{{- /* The name of access.accounts in the values of the release. That of a subchart begins with the names of the charts. */}}
{{- define "pods-api.accountsValue" -}}
{{- $charts := .Template.BasePath | trimSuffix "/templates" | splitList "/charts/" | rest }}
{{- append $charts "access.accounts" | join "." }}
{{- end }}
