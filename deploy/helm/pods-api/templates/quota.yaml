{{- /* GKE admits the critical priority classes outside of kube-system only if the namespace has a quota for them. */}}
{{- $isNeeded := and (contains "-gke" .Capabilities.KubeVersion.Version) (ne .Release.Namespace "kube-system") }}
{{- $isWanted := kindIs "bool" (.Values.priorityQuota).enabled | ternary (.Values.priorityQuota).enabled $isNeeded }}
{{- if and $isWanted (hasPrefix "system-" (.Values.priorityClassName | default "")) }}
apiVersion: v1
kind: ResourceQuota
metadata:
  name: pods-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  # The quota must exist, and need not limit anything.
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [{{ quote .Values.priorityClassName }}]}
{{- end }}
