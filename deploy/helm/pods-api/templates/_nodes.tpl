{{- /* Takes a list with the spec of a DaemonSet's pod and a Node. Not empty if that pod cannot run there. */}}
{{- define "pods-api.avoidsNode" -}}
{{- $spec := first . }}
{{- $node := last . }}
{{- $labels := merge (dict "metadata.name" $node.metadata.name) ($node.metadata.labels | default dict) }}
{{- range $key, $value := $spec.nodeSelector }}
{{- if not (and (hasKey $labels $key) (eq (get $labels $key) $value)) }}true{{ end }}
{{- end }}

{{- $terms := dig "affinity" "nodeAffinity" "requiredDuringSchedulingIgnoredDuringExecution" "nodeSelectorTerms" list $spec }}
{{- $meetsAny := empty $terms }}
{{- range $terms }}
{{- $requirements := concat (.matchExpressions | default list) (.matchFields | default list) }}
{{- $meetsAll := not (empty $requirements) }}
{{- range $requirements }}
{{- $values := .values | default list }}
{{- $exists := hasKey $labels .key }}
{{- $isIn := and $exists (has (get $labels .key) $values) }}
{{- $difference := $exists | ternary (sub (get $labels .key | int) (first $values | int)) 0 | int }}
{{- $results := dict "In" $isIn "NotIn" (not $isIn) "Exists" $exists "DoesNotExist" (not $exists) "Gt" (gt $difference 0) "Lt" (lt $difference 0) }}
{{- $meetsAll = and $meetsAll (get $results .operator) }}
{{- end }}
{{- $meetsAny = or $meetsAny $meetsAll }}
{{- end }}
{{- if not $meetsAny }}true{{ end }}

{{- range $taint := ($node.spec).taints }}
{{- /* Each DaemonSet tolerates the taints for the conditions of a node. */}}
{{- $isTolerated := or (eq .effect "PreferNoSchedule") (hasPrefix "node.kubernetes.io/" .key) }}
{{- range $spec.tolerations }}
{{- $hasValue := or (eq (.operator | default "") "Exists") (eq (.value | default "") ($taint.value | default "")) }}
{{- $isTolerated = or $isTolerated (and $hasValue (eq (.key | default $taint.key) $taint.key) (eq (.effect | default $taint.effect) $taint.effect)) }}
{{- end }}
{{- if not $isTolerated }}true{{ end }}
{{- end }}
{{- end }}

{{- /*
The chart's tolerations, without those for the conditions of a node. The scheduler prefers a dead node for a Job, because
it is empty. A toleration for all keys cannot exclude some, so this replaces it by one for each key that a node has now.
*/}}
{{- define "pods-api.tolerationsOfHealthyNodes" -}}
{{- $tolerations := list }}
{{- range $toleration := .Values.tolerations }}
{{- $keys := list .key }}
{{- if not .key }}
{{- $keys = list }}
{{- range (lookup "v1" "Node" "" "").items }}
{{- range (.spec).taints }}{{ $keys = append $keys .key | uniq }}{{ end }}
{{- end }}
{{- end }}
{{- range sortAlpha $keys }}
{{- if not (hasPrefix "node.kubernetes.io/" .) }}
{{- $tolerations = append $tolerations (merge (dict "key" .) $toleration) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* As the server does, the Job uses the host network, and runs on a cordoned node. */}}
{{- range list "network-unavailable" "unschedulable" }}
{{- $tolerations = append $tolerations (dict "key" (print "node.kubernetes.io/" .) "operator" "Exists") }}
{{- end }}
{{- toJson $tolerations }}
{{- end }}
