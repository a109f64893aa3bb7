{{- /* deploy/kubernetes/daemonset.yaml has the reasons for the settings that no value changes. */ -}}
{{- $directories := (include "pods-api.directories" . | fromYaml).directories }}
{{- $pod := include "pods-api.podSettings" (list . "server") | fromYaml }}
{{- $api := .Values.kubernetesApi }}
{{- $listens := or $api.enabled (.Values.agents).enabled }}
{{- if (.Values.cpuReservation).enabled }}
{{- fail "cpuReservation.enabled has been removed, because its scheduling policy crashes the node's kernel when a CPU goes offline, as when SMT is turned off; set cpuReservation.enabled=false, and raise resources.requests.cpu if agents wait too long" }}
{{- end }}
{{- if and $api.caSecret (not $listens) }}
{{- fail "kubernetesApi.caSecret has no effect without the listener; set kubernetesApi.enabled" }}
{{- end -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: pods-api
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "pods-api.selector" . | nindent 6 }}
  {{- $hasSurge := include "pods-api.hasSurge" . }}
  {{- with include "pods-api.updateStrategy" . | fromYaml }}
  updateStrategy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  minReadySeconds: {{ include "pods-api.minReadySeconds" . }}
  template:
    metadata:
      {{- toYaml $pod.metadata | nindent 6 }}
    spec:
      {{- include "pods-api.placement" . | trim | nindent 6 }}
      serviceAccountName: {{ include "pods-api.accountName" (list . "pods-api") }}
      hostPID: true
      hostNetwork: true
      containers:
        - name: pods-api
          image: {{ include "pods-api.image" . | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: {{ include "pods-api.args" (list . "serve") }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "pods-api.commonEnv" . | nindent 12 }}
            - name: PODS_API_OWN_ACCOUNTS
              value: "{{ .Release.Namespace }}/pods-api,{{ .Release.Namespace }}/pods-api-narrow"
            - name: PODS_API_SECCOMP
              value: "true"
            - name: PODS_API_CHART_ACCOUNTS
              value: {{ include "pods-api.accountsValue" . | quote }}
            {{- with include "pods-api.socketMode" . }}
            - name: PODS_API_SOCKET_MODE
              value: {{ quote . }}
            {{- end }}
            {{- if not (kindIs "invalid" .Values.access.socketGroup) }}
            - name: PODS_API_SOCKET_GROUP
              value: {{ int64 .Values.access.socketGroup | quote }}
            {{- end }}
            {{- with .Values.runtime.socket }}
            - name: PODS_API_CRI_SOCKET
              value: {{ print "/host" . | quote }}
            {{- end }}
            {{- if eq (toString (.Values.outageProbes).enabled) "false" }}
            - name: PODS_API_OUTAGE_PROBES
              value: "off"
            {{- end }}
            {{- $manifests := clean .Values.kubelet.manifestsDirectory }}
            {{- if ne $manifests "/etc/kubernetes/manifests" }}
            - name: PODS_API_MANIFESTS
              value: {{ quote $manifests }}
            {{- end }}
            {{- $admin := include "pods-api.admin" . }}
            {{- /* The image sets the default. */}}
            {{- if ne $admin "127.0.0.1:9477" }}
            - name: PODS_API_ADMIN
              value: {{ quote $admin }}
            {{- end }}
            {{- range (include "pods-api.extraEnv" . | fromJson).variables }}
            - {{ toJson . }}
            {{- end }}
          {{- if $hasSurge }}
          {{- /*
          Two pods run on a node. With hostNetwork, a port would keep the second from being scheduled. Until the new server
          has taken over, the old one answers at the admin listener. So the startup probe runs a command, although that
          costs more CPU time than the server itself.
          */}}
          startupProbe:
            exec:
              command: [pods-api, probe, ready]
            timeoutSeconds: 5
            initialDelaySeconds: 2
            periodSeconds: 2
            failureThreshold: 1800
          {{- else }}
          ports:
            - name: admin
              containerPort: {{ .Values.metrics.port }}
          startupProbe:
            httpGet:
              host: 127.0.0.1
              path: /healthz
              port: admin
            initialDelaySeconds: 2
            periodSeconds: 2
            failureThreshold: 90
          {{- end }}
          {{- if and $hasSurge (regexMatch "\"(--admin[=\"]|PODS_API_ADMIN\")" (toJson (list .Values.extraArgs .Values.extraEnv))) }}
          {{- /* The chart does not know where the admin listener is. */}}
          readinessProbe: {exec: {command: [pods-api, probe, ready]}, timeoutSeconds: 5}
          livenessProbe: {exec: {command: [pods-api, probe, live]}, timeoutSeconds: 5, failureThreshold: 18}
          {{- else }}
          {{- $port := empty $hasSurge | ternary "admin" .Values.metrics.port }}
          readinessProbe:
            httpGet: {host: 127.0.0.1, path: /readyz, port: {{ $port }}}
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {host: 127.0.0.1, path: /healthz, port: {{ $port }}}
            timeoutSeconds: 5
            failureThreshold: 18
          {{- end }}
          {{- with $pod.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              {{- $capabilities := list "SYS_PTRACE" "BPF" "PERFMON" "CHOWN" "SETUID" }}
              add: {{ concat $capabilities (.Values.extraCapabilities | default list) | toJson }}
            {{- if .Values.seccomp.localhostProfile }}
            seccompProfile: {type: Localhost, localhostProfile: {{ quote .Values.seccomp.localhostProfile }}}
            {{- else if .Values.seccomp.unconfined }}
            seccompProfile: {type: Unconfined}
            {{- else if not (.Values.ioUring).enabled }}
            seccompProfile: {type: RuntimeDefault}
            {{- end }}
            {{- with .Values.seLinux.type }}
            seLinuxOptions:
              type: {{ quote . }}
            {{- end }}
            {{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
            appArmorProfile:
              type: Unconfined
            {{- end }}
          volumeMounts:
            {{- range $directories }}
            - name: {{ .name }}
              mountPath: {{ .mountPath | default .path | quote }}
              {{- if not .isWritable }}
              readOnly: true
              {{- end }}
            {{- end }}
            - name: pods-api-accounts
              mountPath: {{ include "pods-api.entriesDirectory" . }}
              readOnly: true
            {{- if $api.caSecret }}
            - name: ca
              mountPath: /etc/pods-api/ca
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- range $directories }}
        - name: {{ .name }}
          hostPath:
            path: {{ quote .path }}
            type: {{ if .mustExist }}Directory{{ else }}DirectoryOrCreate{{ end }}
        {{- end }}
        - name: pods-api-accounts
          projected:
            sources:
              - configMap: {name: pods-api-accounts}
        {{- with $api.caSecret }}
        - name: ca
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
