{{- /* Leads a pod to the server of its node. Moved pods have its address as a host alias for kubernetes.default.svc. */}}
{{- if (.Values.agents).enabled -}}
apiVersion: v1
kind: Service
metadata:
  # With the name pods-api, the kubelet would set variables such as PODS_API_PORT, which look like flags of the server.
  name: local-pods-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
  annotations:
    # The alias of a pod cannot change, so the address must also survive a rollback and a new installation.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  {{- with .Values.agents.serviceIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  internalTrafficPolicy: Local
  # A node has no other server to choose, and while the API server is away, kube-proxy would not learn that it is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "pods-api.endpointLabel" . | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: {{ .Values.kubernetesApi.port }}}
{{- end }}
