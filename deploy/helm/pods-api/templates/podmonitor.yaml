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
    - port: admin
      {{- with .Values.podMonitor.interval }}
      interval: {{ . }}
      {{- end }}
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_node_name]
          targetLabel: instance
{{- end }}
