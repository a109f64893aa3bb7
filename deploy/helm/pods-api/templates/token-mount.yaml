{{- /*
A webhook such as Vault's copies the mount of the service account to its own containers. In a moved pod, that directory has
only links. So this policy runs again after the webhooks, and also mounts the volume that the links lead to.
*/}}
{{- if include "pods-api.hasPolicies" . -}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: pods-api-token-mount
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  {{- include "pods-api.labelledPods" . | nindent 2 }}
  reinvocationPolicy: IfNeeded
  variables:
    - name: tokens
      expression: >-
        (object.spec.containers.map(it, it) + object.spec.?initContainers.orValue([]).map(it, it)).map(container,
          container.?volumeMounts.orValue([]).map(mount, mount.mountPath == '/var/run/secrets/pods-api', mount.name)).flatten()
  mutations:
    {{- range list "initContainers" "containers" }}
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          object.spec.?{{ . }}.orValue([]).transformList(i, container,
            container.?volumeMounts.orValue([]).exists(mount, mount.name == 'pods-api-serviceaccount')
            && !container.volumeMounts.exists(mount, mount.mountPath == '/var/run/secrets/pods-api')
            && variables.tokens.size() > 0,
            JSONPatch{op: 'add', path: '/spec/{{ . }}/' + string(i) + '/volumeMounts/-', value: {
              'name': dyn(variables.tokens[0]), 'mountPath': dyn('/var/run/secrets/pods-api'), 'readOnly': dyn(true)
            }})
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: pods-api-token-mount
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  policyName: pods-api-token-mount
{{- end }}
