{{- /*
Warns if the label does not move a pod, or has an effect that is easy to miss. Nobody sees a warning about a pod that a
controller creates, so this also checks the templates of workloads. `pods-api inject` has notes for the same cases.
*/}}
{{- if include "pods-api.hasPolicies" . -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: pods-api-warnings
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [pods, replicationcontrollers], scope: "*"}
      - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [cronjobs, jobs], scope: "*"}
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [daemonsets, deployments, replicasets, statefulsets]
        scope: "*"
  matchConditions:
    - name: has-label
      expression: >-
        [dyn(object), {{ include "pods-api.pod" . }}].exists(it, 'pods-api/view' in it.?metadata.?labels.orValue({}))
    - name: is-no-other-update-of-a-pod
      expression: >-
        request.kind.kind != 'Pod' || oldObject == null
        || oldObject.metadata.?labels[?'pods-api/view'] != object.metadata.?labels[?'pods-api/view']
  variables:
    {{- include "pods-api.podVariables" . | nindent 4 }}
    - name: labels
      expression: variables.pod.?metadata.?labels.orValue({})
    # Why the label moves nothing. Empty if it does.
    - name: obstacle
      expression: >-
        !('pods-api/view' in variables.labels) ? 'it is not in the pod template; put it there'
        : !(variables.labels['pods-api/view'] in ['node', 'cluster'])
          ? 'its value is neither node nor cluster; new pods are rejected until you correct it'
        : variables.isPod && oldObject != null ? 'this pod exists already; put it into the pod template'
        : variables.labels[?'app.kubernetes.io/name'].orValue('') in ['pods-api', 'pods-api-standby']
          ? 'this is pods-api itself'
        : variables.hasNoServer ? 'no server runs on Windows, Fargate and virtual nodes; remove it'
        : variables.forbidsHostPath ? 'the Pod Security level of the namespace forbids hostPath; use the level privileged'
        : variables.installsCniPlugin
          ? 'it writes a CNI configuration, and pods-api does not serve the CNI plugin on the host; remove it'
        : !variables.isMoved ? 'no container has a service account token in a projected volume that lists its items'
        : ''
  validations:
    - expression: variables.obstacle == ''
      messageExpression: "'the label pods-api/view cannot move the pod, because ' + variables.obstacle"
    - expression: variables.obstacle != '' || variables.unmoved.size() == 0
      messageExpression: >-
        'the container ' + string(variables.unmoved[0].name)
        + ' is not moved, because it has no service account token in a projected volume that lists its items,'
        + ' or because a webhook has added it'
    - expression: >-
        variables.obstacle != '' || variables.labels['pods-api/view'] != 'node' || request.kind.kind == 'DaemonSet'
        || dyn(object).metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'DaemonSet')
      message: >-
        this is no DaemonSet, but with the view node it gets only the pods of its own node;
        if it needs all pods, set the label pods-api/view to cluster
    - expression: >-
        variables.obstacle != '' || !variables.containers.exists(container,
          container.?env.orValue([]).exists(variable, variable.name == 'KUBECONFIG')
          || [container.?command.orValue([]), container.?args.orValue([])]
            .exists(words, words.exists(word, word.contains('-kubeconfig'))))
      message: a container has a kubeconfig, and still asks the server that this file names
    - expression: variables.aliasChoice in ['', 'true', 'false']
      message: the annotation pods-api/host-alias must be "true" or "false"
    - expression: "!variables.hasAlias || variables.aliasChoice == 'true' || variables.unmoved.size() == 0"
      message: >-
        containers that are not moved reject the certificate at kubernetes.default.svc;
        if they use this name, set the annotation pods-api/host-alias to "false"
    {{- if include "pods-api.hasHostAlias" . }}
    - expression: "variables.obstacle != '' || variables.hasAlias || variables.needsAlias || variables.aliasChoice != ''"
      message: >-
        kubernetes.default.svc still leads to the API server, because not all containers are moved;
        if the others do not use this name, set the annotation pods-api/host-alias to "true"
    - expression: "variables.obstacle != '' || variables.hasAlias || !variables.needsAlias || !variables.isPod"
      message: >-
        kubernetes.default.svc still leads to the API server, because the Service local-pods-api is missing;
        upgrade the chart to create it
    {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: pods-api-warnings
  labels:
    {{- include "pods-api.labels" . | nindent 4 }}
spec:
  policyName: pods-api-warnings
  validationActions: [Warn]
{{- end }}
