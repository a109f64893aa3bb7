{{- /*
The standby forwards the requests of moved pods while the server is down. It has its own DaemonSet and service account, so
that it outlasts a server that fails, or that has lost its role. A new standby replaces the old one only when it has reached
the API server and stayed ready, so a bad release or value removes neither. Its name label differs, because
`kubectl exec daemonset/pods-api` takes any pod with the server's.
*/}}
{{- if include "pods-api.hasStandby" . }}
{{- $hasSurge := include "pods-api.hasStandbySurge" . }}
{{- $pod := include "pods-api.podSettings" (list . "standby") | fromYaml }}
{{- $port := include "pods-api.standbyPort" . }}
{{- $name := dict "app.kubernetes.io/name" "pods-api-standby" }}
{{- $labels := merge dict $name (include "pods-api.labels" . | fromYaml) | toJson -}}
{{ include "pods-api.account" (list . "pods-api-standby" $labels (include "pods-api.wideStandbyRules" .)) }}
{{- if include "pods-api.hasNarrowAccounts" . }}
---
{{ include "pods-api.account" (list . "pods-api-standby-narrow" $labels (include "pods-api.narrowStandbyRules" .)) }}
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pods-api-standby, namespace: {{ .Release.Namespace | quote }}, labels: {{ $labels }}}
spec:
  selector:
    matchLabels: {{ toJson $name }}
  {{- if $hasSurge }}
  updateStrategy: {{ include "pods-api.surgeStrategy" . }}
  minReadySeconds: {{ include "pods-api.minReadySeconds" . }}
  {{- else }}
  updateStrategy: {type: OnDelete}
  {{- end }}
  template:
    metadata: {{ toJson $pod.metadata }}
    spec:
      {{- include "pods-api.placement" . | trim | nindent 6 }}
      serviceAccountName: {{ include "pods-api.accountName" (list . "pods-api-standby") }}
      hostNetwork: true
      containers:
        - name: standby
          image: {{ include "pods-api.image" . | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: {{ include "pods-api.args" (list . "standby") }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "pods-api.commonEnv" . | nindent 12 }}
            - {name: PODS_API_ADMIN, value: {{ include "pods-api.admin" . | quote }}}
            {{- range (include "pods-api.extraEnv" . | fromJson).variables }}
            {{- if ne .name "PODS_API_ADMIN" }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
          # It waits for the API server, and on a new node until the server has created the CA. There is no readiness
          # probe, because a later failure must not take it out of the Service.
          startupProbe:
            initialDelaySeconds: 2
            periodSeconds: 2
            failureThreshold: 1800
          {{- if $hasSurge }}
            {{- /* As for the server, the pod declares no port, and the old pod answers at the admin port until it ends. */}}
            exec: {command: [pods-api, probe, ready]}
            timeoutSeconds: 5
          {{- else }}
            httpGet: {host: 127.0.0.1, path: /readyz, port: admin}
          ports:
            - {name: admin, containerPort: {{ $port }}}
          {{- end }}
          livenessProbe:
            httpGet: {host: 127.0.0.1, path: /healthz, port: {{ $port }}}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 9
          resources: {{ toJson $pod.resources }}
          securityContext:
            # The kernel shares a port only between sockets of one user, and the CA key belongs to root.
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              {{- if has "NET_BIND_SERVICE" (.Values.extraCapabilities | default list) }}
              add: [NET_BIND_SERVICE]
              {{- end }}
            seccompProfile: {type: RuntimeDefault}
            {{- with .Values.seLinux.type }}
            seLinuxOptions: {type: {{ quote . }}}
            {{- end }}
          volumeMounts:
            - {name: state, mountPath: /var/lib/pods-api, readOnly: true}
            - {name: pods-api-accounts, mountPath: {{ include "pods-api.entriesDirectory" . }}, readOnly: true}
            {{- if .Values.kubernetesApi.caSecret }}
            - {name: ca, mountPath: /etc/pods-api/ca, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ merge (dict "readOnly" true) . | toJson }}
            {{- end }}
      volumes:
        - name: state
          hostPath:
            path: "/var/lib/pods-api"
            type: DirectoryOrCreate
        - {name: pods-api-accounts, projected: {sources: [{configMap: {name: pods-api-accounts}}]}}
        {{- with .Values.kubernetesApi.caSecret }}
        - {name: ca, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
