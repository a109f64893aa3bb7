{{- /*
Gives moved pods the address of the Service as a host alias for the names of the API server, also those that
`pods-api inject` has changed. Change pods-api/cli/src/inject/host_alias.rs together with this file.

This is a policy of its own, so that pods also move while the Service is missing. It can run before or after the other.
*/}}
{{- if and (include "pods-api.hasPolicies" .) (include "pods-api.hasHostAlias" .) -}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: pods-api-host-alias
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  {{- include "pods-api.labelledPods" . | nindent 2 }}
  paramKind: {apiVersion: v1, kind: Service}
  reinvocationPolicy: Never
  variables:
    {{- include "pods-api.podVariables" . | nindent 4 }}
    - name: alias
      expression: >-
        {'ip': dyn(params.spec.clusterIP), 'hostnames': dyn([
          'kubernetes.default.svc.cluster.local', 'kubernetes.default.svc', 'kubernetes.default', 'kubernetes',
          'pods-api.invalid'])}
  mutations:
    # The alias comes first, so that it has priority over one that the pod has for these names.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          variables.hasAlias || !variables.needsAlias ? [] :
          object.spec.?hostAliases.orValue([]).size() == 0
            ? [JSONPatch{op: 'add', path: '/spec/hostAliases', value: [variables.alias]}]
            : [JSONPatch{op: 'add', path: '/spec/hostAliases/0', value: variables.alias}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: pods-api-host-alias
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  policyName: pods-api-host-alias
  paramRef: {name: local-pods-api, namespace: {{ .Release.Namespace | quote }}, parameterNotFoundAction: Allow}
{{- end }}
