{{- /* deploy/kubernetes/access.yaml has the reason for each right. */ -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pods-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
  annotations:
    pods-api/agents-enabled: {{ (.Values.agents).enabled | default false | toString | quote }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  {{- if and (include "pods-api.isSubchart" .) (or .Values.kubernetesApi.enabled (.Values.agents).enabled) }}
  {{- /* The guard reads the owners of moved pods, because those of this release do not block its removal. */}}
  - {apiGroups: [apps], resources: [daemonsets, deployments, replicasets, statefulsets], verbs: [get]}
  - {apiGroups: [batch], resources: [cronjobs, jobs], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: pods-api
subjects:
  - kind: ServiceAccount
    name: pods-api
    namespace: {{ .Release.Namespace | quote }}
{{- if include "pods-api.hasNarrowAccounts" . }}
---
{{ include "pods-api.account" (list . "pods-api-narrow" (include "pods-api.labels" . | fromYaml | toJson) (include "pods-api.narrowRules" .)) }}
{{- end }}
