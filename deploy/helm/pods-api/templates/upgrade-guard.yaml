{{- /* Refuses an upgrade that would cut off moved pods. It lists the pods only if a value changes that could. */}}
{{- $running := lookup "apps/v1" "DaemonSet" .Release.Namespace "pods-api" }}
{{- if and $running (ne (int (.Values.agents).forceRevision) .Release.Revision) }}
{{- $old := $running.spec.template.spec }}
{{- $api := .Values.kubernetesApi }}
{{- $address := "" }}
{{- range (first $old.containers).env }}
{{- if eq .name "PODS_API_KUBERNETES_LISTEN" }}{{ $address = .value | default "" }}{{ end }}
{{- end }}
{{- $secret := "" }}
{{- range $old.volumes }}
{{- if eq .name "ca" }}{{ $secret = (.secret).secretName | default "" }}{{ end }}
{{- end }}
{{- $role := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "pods-api" }}
{{- $hadAgents := eq (dig "metadata" "annotations" "pods-api/agents-enabled" "false" $role) "true" }}

{{- /* Why all moved pods would be cut off. */}}
{{- $cause := "" }}
{{- if and $hadAgents (not (.Values.agents).enabled) }}
{{- $cause = "turns off agents.enabled" }}
{{- else if or (not $address) (contains "PODS_API_KUBERNETES_LISTEN" (toJson .Values.extraEnv)) }}
{{- else if not (or $api.enabled (.Values.agents).enabled) }}
{{- $cause = "turns off kubernetesApi.enabled" }}
{{- else if not (hasSuffix (printf ":%v" $api.port) $address) }}
{{- $cause = "changes kubernetesApi.port" }}
{{- else if ne $secret ($api.caSecret | default "") }}
{{- $cause = "changes kubernetesApi.caSecret" }}
{{- end }}

{{- $lostNodes := dict }}
{{- $new := include "pods-api.placement" . | fromYaml }}
{{- if and $address (ne (pick $old "nodeSelector" "affinity" "tolerations" | toJson) (pick $new "nodeSelector" "affinity" "tolerations" | toJson)) }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- if and (include "pods-api.avoidsNode" (list $new .)) (not (include "pods-api.avoidsNode" (list $old .))) }}
{{- $_ := set $lostNodes .metadata.name true }}
{{- end }}
{{- end }}
{{- end }}

{{- if or $cause $lostNodes }}
{{- $pods := dict }}
{{- range $pod := (lookup "v1" "Pod" "" "").items }}
{{- $runs := not (or .metadata.deletionTimestamp (has .status.phase (list "Succeeded" "Failed"))) }}
{{- if and $runs (or $cause (hasKey $lostNodes (.spec.nodeName | default ""))) }}
{{- range .spec.volumes }}
{{- if eq .name "pods-api-serviceaccount" }}{{ $_ := set $pods (print $pod.metadata.namespace "/" $pod.metadata.name) true }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- with keys $pods | sortAlpha }}
{{- fail (print
  "this upgrade " ($cause | default "removes pods-api from their nodes") ", so these moved agents would lose their Kubernetes API: "
  (chunk 20 . | first | join ", ") (gt (len .) 20 | ternary (printf ", and %d more" (sub (len .) 20)) "")
  ". To keep the values of the last revision, add --reset-then-reuse-values. Otherwise, remove the label pods-api/view from"
  " the agents first, or force the upgrade with --set agents.forceRevision=" $.Release.Revision) }}
{{- end }}
{{- end }}
{{- end }}
