{{- /*
Each DaemonSet has two service accounts. The wide one may read the pods of all nodes. The narrow one may only impersonate the
node of its pod. Helm changes a role at once, while old pods run on. So no role depends on the choice between them: the pod
template names an account together with its flag, and the unused account stays.
*/}}

{{- /* Not empty on Kubernetes 1.36 and later, which has constrained impersonation. */}}
{{- define "pods-api.canImpersonate" -}}
{{- if semverCompare ">=1.36.0-0" .Capabilities.KubeVersion.Version }}true{{ end }}
{{- end }}

{{- /* Not empty if the DaemonSets use the narrow accounts. The user of a kubeconfig is not the account of the pod. */}}
{{- define "pods-api.isNarrow" -}}
{{- if kindIs "bool" .Values.impersonateNode }}
{{- if .Values.impersonateNode }}true{{ end }}
{{- else if not (or (include "pods-api.hasExtraSetting" (list . "kubeconfig")) (include "pods-api.hasExtraVariable" (list . "KUBECONFIG"))) }}
{{- include "pods-api.canImpersonate" . }}
{{- end }}
{{- end }}

{{- define "pods-api.hasNarrowAccounts" -}}
{{- or (include "pods-api.canImpersonate" .) (include "pods-api.isNarrow" .) }}
{{- end }}

{{- /* Takes a list: the chart's context, and the name of a DaemonSet. */}}
{{- define "pods-api.accountName" -}}
{{ last . }}{{ if include "pods-api.isNarrow" (first .) }}-narrow{{ end }}
{{- end }}

{{- /*
Takes a list: the chart's context, and the command. The flags are arguments and no variables, so that an image without them
fails to start, which stops the rollout.
*/}}
{{- define "pods-api.args" -}}
{{- $context := first . }}
{{- $args := list (last .) (print "--accounts-dir=" (include "pods-api.entriesDirectory" $context)) }}
{{- if eq (last .) "serve" }}{{ $args = append $args "--seccomp" }}{{ end }}
{{- if include "pods-api.isNarrow" $context }}{{ $args = append $args "--impersonate-node" }}{{ end }}
{{- range $context.Values.extraArgs }}
{{- $args = append $args (include "pods-api.withNarrowRules" (list $context .)) }}
{{- end }}
{{- toJson $args }}
{{- end }}

{{- /* `extraEnv`, as `variables`. It is JSON, because toYaml drops the newline at the end of the last value. */}}
{{- define "pods-api.extraEnv" -}}
{{- $variables := list }}
{{- range .Values.extraEnv }}
{{- $variable := . }}
{{- if and (eq .name "PODS_API_ALLOW") .value }}
{{- $variable = merge (dict "value" (include "pods-api.withNarrowRules" (list $ .value))) . }}
{{- end }}
{{- $variables = append $variables $variable }}
{{- end }}
{{- dict "variables" $variables | toJson }}
{{- end }}

{{- /*
Repeats an access rule for the account pods-api, so that commands in the server's pod also work with the narrow account. Takes a
list: the chart's context, and an argument or a variable that can have rules with `;` between them.
*/}}
{{- define "pods-api.withNarrowRules" -}}
{{- $context := first . }}
{{- if include "pods-api.hasNarrowAccounts" $context }}
{{- $rule := printf "(^|^--allow=|;)(\\s*serviceaccount=%s/pods-api)(\\s*(?:,[^;]*)?)(;|$)" $context.Release.Namespace }}
{{- regexReplaceAll $rule (last .) "${1}${2}${3};${2}-narrow${3}${4}" }}
{{- else }}
{{- last . }}
{{- end }}
{{- end }}

{{- /* A ServiceAccount with its ClusterRole. Takes a list: the chart's context, the name, the labels, and the rules as YAML. */}}
{{- define "pods-api.account" -}}
{{- $namespace := (first .).Release.Namespace | quote }}
{{- $name := index . 1 }}
{{- $labels := index . 2 -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}, namespace: {{ $namespace }}, labels: {{ $labels }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $name }}, labels: {{ $labels }}}
rules:
  {{- last . | trim | nindent 2 }}
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $name }}, labels: {{ $labels }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ $namespace }}}
{{- end }}

{{- /* deploy/narrow/component/access.yaml has the reason for each rule. */}}
{{- define "pods-api.narrowRules" }}
- {apiGroups: [authentication.k8s.io], resources: [nodes], verbs: ["impersonate:associated-node"]}
- {apiGroups: [""], resources: [pods, nodes], verbs: ["impersonate-on:associated-node:list", "impersonate-on:associated-node:watch"]}
- {apiGroups: [""], resources: [nodes], verbs: ["impersonate-on:associated-node:get"]}
- {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
{{- end }}

{{- /* The standby lists the pod of each caller, and the pods of its node for /pods. */}}
{{- define "pods-api.narrowStandbyRules" }}
- {apiGroups: [authentication.k8s.io], resources: [nodes], verbs: ["impersonate:associated-node"]}
- {apiGroups: [""], resources: [pods], verbs: ["impersonate-on:associated-node:list"]}
{{- end }}

{{- define "pods-api.wideStandbyRules" }}
- {apiGroups: [""], resources: [pods], verbs: [list]}
{{- end }}
