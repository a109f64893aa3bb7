{{- /* Not empty if an init container installs the chart's seccomp profile. */}}
{{- define "pods-api.installsProfile" -}}
{{- if and (.Values.ioUring).enabled (not .Values.seccomp.localhostProfile) }}true{{ end }}
{{- end }}

{{- /* The name of the server's profile on the node, if it has one. The init container derives the same name. */}}
{{- define "pods-api.profileName" -}}
{{- if include "pods-api.installsProfile" . -}}
pods-api-{{ .Files.Get "seccomp.json" | sha256sum | trunc 16 }}.json
{{- else }}
{{- .Values.seccomp.localhostProfile }}
{{- end }}
{{- end }}

{{- /* deploy/seccomp/daemonset.yaml has the same container and volumes, and explains them. */}}
{{- define "pods-api.profileInstaller" -}}
name: seccomp
image: {{ include "pods-api.image" . | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
args: [install-seccomp-profile]
env:
  - name: POD_UID
    valueFrom:
      fieldRef:
        fieldPath: metadata.uid
  - name: SECCOMP_PROFILE
    value: {{ .Files.Get "seccomp.json" | quote }}
terminationMessagePolicy: FallbackToLogsOnError
{{- with .Values.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  runAsUser: 0
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  seccompProfile:
    type: RuntimeDefault
  {{- with .Values.seLinux.type }}
  seLinuxOptions:
    type: {{ quote . }}
  {{- end }}
volumeMounts:
  - {name: kubelet-seccomp, mountPath: /host/seccomp}
  - {name: kubelet-pods, mountPath: /host/containers, subPathExpr: $(POD_UID)/containers, readOnly: true}
{{- end }}
