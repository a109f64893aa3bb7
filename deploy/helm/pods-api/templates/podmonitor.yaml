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
    - {{ include "pods-api.scrapeTarget" (list (include "pods-api.hasSurge" .) "pods-api" .Values.metrics.port) | nindent 6 | trim }}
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
    - {{ include "pods-api.scrapeTarget" (list (include "pods-api.hasStandbySurge" .) "standby" (include "pods-api.standbyPort" .)) | nindent 6 | trim }}
      {{- with .Values.podMonitor.interval }}
      interval: {{ . }}
      {{- end }}
{{- end }}
{{- end }}
