{{- if .Values.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pods-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge dict (.Values.podMonitor.labels | default dict) (include "pods-api.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "pods-api.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: instance
      {{- if include "pods-api.hasSurge" . }}
        {{- /* The pod declares no port. The second rule is for IPv6. */}}
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_ip]
          regex: "([^:]+)"
          replacement: "${1}:{{ .Values.metrics.port }}"
          targetLabel: __address__
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_ip]
          regex: "(.*:.*)"
          replacement: "[${1}]:{{ .Values.metrics.port }}"
          targetLabel: __address__
      {{- else }}
      port: admin
      {{- end }}
      {{- with .Values.podMonitor.interval }}
      interval: {{ . }}
      {{- end }}
{{- if include "pods-api.hasStandby" . }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: pods-api-standby
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- merge dict (.Values.podMonitor.labels | default dict) (include "pods-api.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {app.kubernetes.io/name: pods-api-standby}
  podMetricsEndpoints:
    - port: admin
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: instance}
      {{- with .Values.podMonitor.interval }}
      interval: {{ . }}
      {{- end }}
{{- end }}
{{- end }}
