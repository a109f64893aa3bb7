{{- /* deploy/kubernetes/accounts.yaml explains it. It exists without entries, too, so that the pods need not change. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: pods-api-accounts
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
{{- with include "pods-api.entries" . | fromJson }}
data:
  {{- range $name, $entry := . }}
  {{ include "pods-api.entryFile" $name | quote }}: {{ toJson $entry | toJson }}
  {{- end }}
{{- end }}
