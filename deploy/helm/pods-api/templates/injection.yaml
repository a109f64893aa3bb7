{{- /*
Moves new pods with the label pods-api/view to the server of their node. `pods-api inject` makes the same changes in a
manifest; change pod.rs and no_proxy.rs in pods-api/cli/src/inject together with this file.

A mutating policy cannot refuse a pod with a message of its own, so a validating policy does that.
*/}}
{{- if include "pods-api.hasPolicies" . }}
{{- $standard := "/var/run/secrets/kubernetes.io/serviceaccount" }}
{{- $volume := "pods-api-serviceaccount" -}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  {{- include "pods-api.labelledPods" . | nindent 2 }}
    - name: is-not-injected
      expression: "!object.spec.?volumes.orValue([]).exists(volume, volume.name == '{{ $volume }}')"
  reinvocationPolicy: Never
  variables:
    {{- include "pods-api.podVariables" . | nindent 4 }}
    # Each container with a token at the standard path: its path in the pod, its variables, and the index of the mount.
    - name: moved
      expression: >-
        [
          {{- range $index, $list := list "initContainers" "containers" }}{{ if $index }},{{ end }}
          object.spec.?{{ $list }}.orValue([]).transformList(i, container,
            container.?volumeMounts.orValue([]).transformList(j, mount,
              mount.mountPath == '{{ $standard }}' && mount.name in variables.tokens,
              {
                'path': dyn('/spec/{{ $list }}/' + string(i)),
                'env': dyn(container.?env.orValue([]).map(variable, variable.name)),
                'mount': dyn(string(j)),
                'noProxy': dyn(container.?env.orValue([]).transformList(k, variable,
                  variable.name in ['NO_PROXY', 'no_proxy'] && variable.?value.orValue('') != '*', k)),
                'lacksNoProxy': dyn(
                  !container.?env.orValue([]).exists(variable, variable.name in ['NO_PROXY', 'no_proxy'])
                  && (container.?envFrom.orValue([]).size() > 0 || container.?env.orValue([])
                    .exists(variable, variable.name in ['HTTPS_PROXY', 'https_proxy', 'ALL_PROXY', 'all_proxy'])))
              }))
          {{- end }}
        ].flatten(2)
  mutations:
    # One patch, because the API server would drop an empty `env` between two. The variables come first, so that others
    # can refer to them. Those that the container has set get a prefix. The last map() gives the list its type back.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          !variables.isMoved ? [] :
          [
            JSONPatch{op: 'add', path: '/spec/volumes/-', value: {
              'name': dyn('{{ $volume }}'),
              'hostPath': dyn({'path': '/var/lib/pods-api/serviceaccount', 'type': 'Directory'})
            }}
          ]
          + variables.moved.filter(container, container.env.size() == 0)
            .map(container, JSONPatch{op: 'add', path: string(container.path) + '/env', value: []})
          + variables.moved.map(container,
            container.env.transformList(i, name, string(name).matches('^(REPLACED_)*KUBERNETES_SERVICE_(HOST|PORT)$'),
              JSONPatch{op: 'replace', path: string(container.path) + '/env/' + string(i) + '/name',
                value: 'REPLACED_' + string(name)})
            + container.noProxy.transformList(added, i, [
              JSONPatch{op: 'replace', path: string(container.path) + '/env/' + string(int(i) + int(added)) + '/name',
                value: 'REPLACED_' + string(container.env[i])},
              JSONPatch{op: 'add', path: string(container.path) + '/env/' + string(int(i) + int(added) + 1), value: {
                'name': string(container.env[i]),
                'value': '$(KUBERNETES_SERVICE_HOST),$(REPLACED_' + string(container.env[i]) + ')'
              }}
            ]).flatten()
            + [
              {'name': 'NO_PROXY', 'value': '$(KUBERNETES_SERVICE_HOST),$(NO_PROXY),$(no_proxy)'},
              {'name': 'no_proxy', 'value': '$(KUBERNETES_SERVICE_HOST),$(NO_PROXY)'}
            ].map(variable, container.lacksNoProxy == true,
              JSONPatch{op: 'add', path: string(container.path) + '/env/-', value: variable})
            + [
              JSONPatch{op: 'add', path: string(container.path) + '/env/0', value: {
                'name': dyn('KUBERNETES_SERVICE_HOST'), 'valueFrom': dyn({'fieldRef': {'fieldPath': 'status.hostIP'}})
              }},
              JSONPatch{op: 'add', path: string(container.path) + '/env/1', value: {
                'name': 'KUBERNETES_SERVICE_PORT', 'value': '{{ .Values.kubernetesApi.port }}'
              }},
              JSONPatch{op: 'replace', path: string(container.path) + '/volumeMounts/' + string(container.mount) + '/mountPath',
                value: '/var/run/secrets/pods-api'},
              JSONPatch{op: 'add', path: string(container.path) + '/volumeMounts/-', value: {
                'name': dyn('{{ $volume }}'), 'mountPath': dyn('{{ $standard }}'), 'readOnly': dyn(true)
              }}
            ]).flatten().map(patch, JSONPatch{op: patch.op, path: patch.path, value: patch.value})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  policyName: pods-api
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  {{- include "pods-api.labelledPods" . | nindent 2 }}
  validations:
    - expression: "object.metadata.labels['pods-api/view'] in ['node', 'cluster']"
      messageExpression: >-
        'the label pods-api/view is "' + object.metadata.labels['pods-api/view']
        + '"; set it to node (lists have the pods of this node) or cluster (lists have all pods)'
    {{- range list "initContainers" "containers" }}
    - expression: >-
        !object.spec.?{{ . }}.orValue([]).exists(container,
          container.?volumeMounts.orValue([]).exists(mount, mount.name == '{{ $volume }}')
          && container.volumeMounts.exists(mount, mount.mountPath.startsWith('{{ $standard }}/')))
      message: >-
        a mount in {{ $standard }}/ would hide the files of pods-api;
        remove it from spec.{{ . }}, or remove the label pods-api/view
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: pods-api
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  policyName: pods-api
  validationActions: [Deny]
{{- end }}
