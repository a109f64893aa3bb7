{{- /*
A node has one server, so a cluster has one release. Its objects have the same names and the same selector as those in
deploy/kubernetes, whatever the name of the release is.
*/}}
{{- define "pods-api.selector" -}}
app.kubernetes.io/name: pods-api
{{- end }}

{{- define "pods-api.labels" -}}
{{ include "pods-api.selector" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- end }}

{{- /* A published chart has the digest of its image in an annotation. That counts unless the values name another image. */}}
{{- define "pods-api.image" -}}
{{- $name := printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) }}
{{- $published := index .Chart.Annotations "pods-api/image" }}
{{- if .Values.image.digest }}{{ $name }}@{{ .Values.image.digest }}
{{- else if hasPrefix (print $name "@") $published }}{{ $published }}
{{- else }}{{ $name }}{{ end }}
{{- end }}

{{- /* Not empty if a new server starts beside the old one. With --reuse-values, a value can be missing. */}}
{{- define "pods-api.hasSurge" -}}
{{- $forAgents := and (.Values.agents).enabled (ne (toString .Values.agents.surge) "false") }}
{{- if or (.Values.surge).enabled $forAgents }}true{{ end }}
{{- end }}

{{- /* Not empty if moved pods get a host alias for the names of the API server. */}}
{{- define "pods-api.hasHostAlias" -}}
{{- if and (.Values.agents).enabled (ne (toString .Values.agents.hostAlias) "false") }}true{{ end }}
{{- end }}

{{- /* Not empty if the chart installs the standby. */}}
{{- define "pods-api.hasStandby" -}}
{{- if and (.Values.agents).enabled (ne (toString (.Values.standby).enabled) "false") }}true{{ end }}
{{- end }}

{{- /* Not empty if a new standby starts beside the old one. */}}
{{- define "pods-api.hasStandbySurge" -}}
{{- $isAutomatic := and (include "pods-api.hasSurge" .) (ne ((.Values.updateStrategy).type | default "") "OnDelete") }}
{{- $strategy := (.Values.standby).updateStrategy | default (empty $isAutomatic | ternary "OnDelete" "RollingUpdate") }}
{{- if eq $strategy "RollingUpdate" }}true{{ end }}
{{- end }}

{{- define "pods-api.minReadySeconds" -}}
{{ kindIs "invalid" .Values.minReadySeconds | ternary 60 .Values.minReadySeconds }}
{{- end }}

{{- /* Not empty if Helm talks to a cluster, which `helm template` does not. */}}
{{- define "pods-api.isLive" -}}
{{- if lookup "apps/v1" "DaemonSet" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{- /* The label by which the Service selects servers and standbys. */}}
{{- define "pods-api.endpointLabel" -}}
pods-api/endpoint: "true"
{{- end }}

{{- /* The fields of a pod that decide where it runs. */}}
{{- define "pods-api.placement" -}}
{{- range $key := list "priorityClassName" "runtimeClassName" "nodeSelector" "affinity" "tolerations" "imagePullSecrets" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The `metadata` and the `resources` of a pod. Takes a list: the chart's context, and `server`, `standby` or `guard`. The
values below that name win over those for all pods. A guard without resources gets those of the server, which already
satisfy the quotas of the namespace.
*/}}
{{- define "pods-api.podSettings" -}}
{{- $context := first . }}
{{- $name := last . }}
{{- $values := $context.Values }}
{{- $own := get $values $name | default dict }}
{{- $labels := dict "app.kubernetes.io/name" (eq $name "server" | ternary "pods-api" (print "pods-api-" $name)) }}
{{- $annotations := dict }}
{{- if ne $name "guard" }}
{{- /* The Cluster Autoscaler would evict these pods before the agents that need them. */}}
{{- $_ := set $annotations "cluster-autoscaler.kubernetes.io/enable-ds-eviction" "false" }}
{{- if or $values.kubernetesApi.enabled ($values.agents).enabled }}
{{- $labels = merge $labels (include "pods-api.endpointLabel" $context | fromYaml) }}
{{- end }}
{{- end }}
{{- /* Also with a newer API server: a kubelet before 1.30 does not know the field appArmorProfile. */}}
{{- $appArmor := "container.apparmor.security.beta.kubernetes.io/pods-api" }}
{{- $annotations = merge dict ($own.podAnnotations | default dict) ($values.podAnnotations | default dict) $annotations (dict $appArmor "unconfined") }}
{{- if ne $name "server" }}
{{- $_ := unset $annotations $appArmor }}
{{- end }}
{{- $labels = merge $labels ($own.podLabels | default dict) ($values.podLabels | default dict) }}
{{- /* With --reuse-values, the defaults of values.yaml can be missing. */}}
{{- $ofStandby := fromYaml "{requests: {cpu: 25m, memory: 24Mi}, limits: {memory: 512Mi}}" }}
{{- $resources := $own.resources | default (eq $name "standby" | ternary $ofStandby $values.resources) | default dict }}
{{- dict "metadata" (dict "labels" $labels "annotations" $annotations) "resources" $resources | toYaml }}
{{- end }}

{{- /* Not empty if another chart depends on this one, and so can have agents in the same release. */}}
{{- define "pods-api.isSubchart" -}}
{{- if contains "/charts/" .Template.BasePath }}true{{ end }}
{{- end }}

{{- /* Not empty if `extraEnv` has a variable. Takes a list: the chart's context, and the variable's name. */}}
{{- define "pods-api.hasExtraVariable" -}}
{{- range (first .).Values.extraEnv }}{{ if eq .name (last $) }}true{{ end }}{{ end }}
{{- end }}

{{- /* Not empty if `extraArgs` has a flag, or `extraEnv` its variable. Takes a list: the chart's context, and the flag's name. */}}
{{- define "pods-api.hasExtraSetting" -}}
{{- range (first .).Values.extraArgs }}{{ if regexMatch (printf "^--%s(=|$)" (last $)) . }}true{{ end }}{{ end }}
{{- include "pods-api.hasExtraVariable" (list (first .) (last . | upper | replace "-" "_" | print "PODS_API_")) }}
{{- end }}

{{- /* The variables that the server, the standby and the hook have in common. */}}
{{- define "pods-api.commonEnv" -}}
{{- $listens := or .Values.kubernetesApi.enabled (.Values.agents).enabled -}}
- name: PODS_API_NODE_NAME
  valueFrom:
    fieldRef:
      fieldPath: spec.nodeName
- name: HOST_IP
  valueFrom:
    fieldRef:
      fieldPath: status.hostIP
{{- if or $listens (hasPrefix "0.0.0.0" (include "pods-api.admin" .)) }}
- name: PODS_API_NODE_IPS
  valueFrom:
    fieldRef:
      fieldPath: status.hostIPs
{{- end }}
{{- with include "pods-api.accessRules" . }}
- name: PODS_API_ALLOW
  value: {{ quote . }}
{{- end }}
{{- if $listens }}
- name: PODS_API_KUBERNETES_LISTEN
  value: "$(HOST_IP):{{ .Values.kubernetesApi.port }}"
{{- end }}
{{- if .Values.kubernetesApi.caSecret }}
- name: PODS_API_TLS_CA
  value: /etc/pods-api/ca
{{- end }}
{{- if include "pods-api.hasStandby" . }}
- name: PODS_API_STANDBY_ADMIN
  value: {{ regexReplaceAll "[0-9]+$" (include "pods-api.admin" .) (include "pods-api.standbyPort" .) | quote }}
{{- end }}
{{- if .Values.apiServer.host }}
- name: KUBERNETES_SERVICE_HOST
  value: {{ quote .Values.apiServer.host }}
- name: KUBERNETES_SERVICE_PORT
  value: {{ quote .Values.apiServer.port }}
{{- end }}
{{- end }}

{{- define "pods-api.standbyPort" -}}
{{ (.Values.standby).metricsPort | default 9478 }}
{{- end }}

{{- /* With a surge, the DaemonSet upgrades as many nodes at a time as it would without. */}}
{{- define "pods-api.updateStrategy" -}}
{{- $strategy := .Values.updateStrategy | default dict }}
{{- if and (include "pods-api.hasSurge" .) (ne ($strategy.type | default "") "OnDelete") }}
{{- $strategy = include "pods-api.surgeStrategy" . | fromJson }}
{{- end }}
{{- toYaml $strategy }}
{{- end }}

{{- define "pods-api.surgeStrategy" -}}
{{- $rolling := (.Values.updateStrategy).rollingUpdate | default dict }}
{{- $nodes := $rolling.maxSurge | default $rolling.maxUnavailable | default 1 }}
{{- dict "type" "RollingUpdate" "rollingUpdate" (dict "maxSurge" $nodes "maxUnavailable" 0) | toJson }}
{{- end }}

{{- /* Not empty if the chart installs the admission policies. */}}
{{- define "pods-api.hasPolicies" -}}
{{- $api := "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy" }}
{{- if and (.Values.agents).enabled (.Capabilities.APIVersions.Has $api) }}true{{ end }}
{{- end }}

{{- /* The address and port of the admin listener. */}}
{{- define "pods-api.admin" -}}
{{- $isScraped := .Values.podMonitor.enabled | default false }}
{{- $address := .Values.metrics.address | default (ternary "0.0.0.0" "127.0.0.1" $isScraped) }}
{{- if and $isScraped (eq $address "127.0.0.1") }}
{{- fail "Prometheus cannot reach 127.0.0.1 of a node; remove metrics.address, or turn off podMonitor.enabled" }}
{{- end }}
{{- $address }}:{{ .Values.metrics.port }}
{{- end }}

{{- /*
The directories of the node that the pod mounts, as `directories`. Each has a `name` and a `path` on the node. It can
have another `mountPath` in the pod, `isWritable`, and `mustExist`; otherwise a missing directory is created.
deploy/kubernetes/daemonset.yaml explains those of the defaults.
*/}}
{{- define "pods-api.directories" -}}
{{- $kubelet := clean .Values.kubelet.rootDirectory -}}
directories:
  {{- /* The UID of a static pod depends on the path of its manifest, so the pod has the same path as the node. */}}
  - {name: manifests, path: {{ clean .Values.kubelet.manifestsDirectory | quote }}}
  - {name: socket, path: /run/pods-api, isWritable: true}
  - {name: state, path: /var/lib/pods-api, isWritable: true}
  - name: kubelet-socket
    path: {{ print $kubelet "/pods-api" | quote }}
    mountPath: /var/lib/kubelet/pods-api
    isWritable: true
  {{- with .Values.runtime.socket }}
  {{- /* The runtime creates a new socket at each start, so a mount of the socket itself would lead nowhere. */}}
  - {name: runtime, path: {{ dir . | quote }}, mountPath: {{ print "/host" (dir .) | quote }}, mustExist: true}
  {{- else }}
  - {name: containerd, path: /run/containerd}
  - {name: crio, path: /run/crio}
  - {name: k3s, path: /run/k3s}
  - {name: k0s, path: /run/k0s}
  {{- end }}
  - {name: cgroups, path: /sys/fs/cgroup, mountPath: /host/sys/fs/cgroup, mustExist: true}
  - {name: bpf, path: /sys/fs/bpf, isWritable: true, mustExist: true}
  {{- if .Values.terminationMessages.enabled }}
  {{- /* The runtime names the files of a container by their paths on the node. */}}
  - {name: pods, path: {{ print $kubelet "/pods" | quote }}, mustExist: true}
  - {name: logs, path: /var/log/pods}
  {{- end }}
{{- end }}

{{- /* The endpoint of a PodMonitor. Takes a list: whether the pod has a surge, and so declares no port; its container; its port. */}}
{{- define "pods-api.scrapeTarget" -}}
relabelings:
  {{- /* Prometheus has a target for each container, also for injected sidecars. */}}
  - {action: keep, sourceLabels: [__meta_kubernetes_pod_container_name], regex: {{ index . 1 }}}
  - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: instance}
{{- if first . }}
  {{- /* The second rule is for IPv6. */}}
  - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "([^:]+)", replacement: "${1}:{{ last . }}", targetLabel: __address__}
  - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", replacement: "[${1}]:{{ last . }}", targetLabel: __address__}
{{- else }}
port: admin
{{- end }}
{{- end }}
