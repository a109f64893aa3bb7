{{- /*
Refuses `helm uninstall`, and `helm rollback` to a revision without the listener, while there are moved pods. Helm renders
no template for these commands, so a Job checks. A rollback runs the hooks of the revision that it goes to.
*/}}
{{- if include "pods-api.isLive" . }}
{{- $listens := or .Values.kubernetesApi.enabled (.Values.agents).enabled }}
{{- $pod := include "pods-api.podSettings" (list . "guard") | fromYaml }}
{{- /*
Helm has stored the refused rollback as its newest revision. It would compare the next command with that revision, and so leave
the objects of the running one behind.
*/}}
{{- $advice := printf "Before any other Helm command, delete the refused revision with `kubectl delete secrets --selector owner=helm,name=%s,status=pending-rollback --namespace %s`. Then remove the label pods-api/view from the agents and roll back again, or force the rollback with --no-hooks." .Release.Name .Release.Namespace }}
{{- if $listens }}
{{- /* Helm has marked the release by then, and refuses to upgrade it. */}}
{{- $advice = printf "Remove the label pods-api/view from them first, or force the command with --no-hooks. To keep pods-api, end the state uninstalling with `helm rollback %s %d --namespace %s`." .Release.Name .Release.Revision .Release.Namespace }}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  # If the pod cannot start, Helm prints only this name.
  name: pods-api-checks-for-moved-agents-unless--no-hooks
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ if $listens }}pre-delete{{ else }}pre-rollback{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 90
  ttlSecondsAfterFinished: 600
  template:
    metadata: {{ toJson $pod.metadata }}
    spec:
      {{- omit (include "pods-api.placement" . | fromYaml) "tolerations" | toYaml | trimPrefix "{}" | nindent 6 }}
      tolerations: {{ include "pods-api.tolerationsOfHealthyNodes" . }}
      {{- /* The Job lists the moved pods of all nodes, so it needs the wide account. */}}
      serviceAccountName: pods-api
      hostNetwork: true
      restartPolicy: Never
      containers:
        - name: check
          image: {{ include "pods-api.image" . | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: [doctor, --refuse-moved-pods, {{ quote $advice }}]
          env:
            {{- include "pods-api.commonEnv" . | nindent 12 }}
            {{- if $listens }}
            - {name: PODS_API_REMOVED_RELEASE, value: {{ print .Release.Namespace "/" .Release.Name | quote }}}
            {{- end }}
          resources: {{ toJson $pod.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            runAsUser: 65534
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
{{- end }}
