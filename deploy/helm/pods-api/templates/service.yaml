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
{{- /*
The pods of charts up to 0.2.0 lack the label. These endpoints keep them in the Service while it changes its selector.
Kubernetes deletes a slice when all its pods are gone.
*/}}
{{- $service := lookup "v1" "Service" .Release.Namespace "local-pods-api" }}
{{- if dig "spec" "selector" "app.kubernetes.io/name" "" $service }}
{{- range (lookup "discovery.k8s.io/v1" "EndpointSlice" .Release.Namespace "").items }}
{{- if and .endpoints .metadata.generateName (eq (dig "labels" "kubernetes.io/service-name" "" .metadata) "local-pods-api") }}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: {{ .metadata.name }}-earlier
  namespace: {{ $.Release.Namespace | quote }}
  labels: {kubernetes.io/service-name: local-pods-api, endpointslice.kubernetes.io/managed-by: pods-api}
  annotations: {helm.sh/hook: pre-upgrade}
  ownerReferences:
    {{- range .endpoints }}
    - {apiVersion: v1, kind: Pod, name: {{ .targetRef.name }}, uid: {{ .targetRef.uid | quote }}}
    {{- end }}
{{ pick . "addressType" "endpoints" "ports" | toYaml }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
