{{- /*
Selects the pods that the admission policies change or refuse. All policies state the defaults of the API server, so that
GitOps tools see no drift.
*/}}
{{- define "pods-api.labelledPods" -}}
failurePolicy: Fail
matchConstraints:
  matchPolicy: Equivalent
  namespaceSelector: {}
  resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: "*"}
  objectSelector:
    matchExpressions:
      - {key: pods-api/view, operator: Exists}
      # The server would ask itself for the pods.
      - {key: app.kubernetes.io/name, operator: NotIn, values: [pods-api, pods-api-standby]}
matchConditions:
  # The kubelet runs a static pod from its file, whatever the mirror says.
  - name: is-no-mirror
    expression: "!('kubernetes.io/config.mirror' in object.metadata.?annotations.orValue({}))"
{{- end }}

{{- /* The pod or the pod template of an object, in CEL. */}}
{{- define "pods-api.pod" -}}
dyn(object).spec.?jobTemplate.orValue(dyn(object)).spec.?template.orValue(dyn(object))
{{- end }}

{{- /* What the policies know about a pod or a pod template. They decide the same before and after its move. */}}
{{- define "pods-api.podVariables" -}}
{{- $standard := "/var/run/secrets/kubernetes.io/serviceaccount" -}}
- name: pod
  expression: {{ include "pods-api.pod" . }}
- name: isPod
  expression: request.kind.kind == 'Pod'
- name: containers
  expression: >-
    variables.pod.spec.?initContainers.orValue([]).map(it, it) + variables.pod.spec.?containers.orValue([]).map(it, it)
# The volumes with a token that names the pod. The server links each of their files, so it must know the names.
- name: tokens
  expression: >-
    variables.pod.spec.?volumes.orValue([])
      .filter(volume, volume.?projected.?sources.orValue([])
        .exists(source, source.?serviceAccountToken.?path.orValue('') == 'token'))
      .filter(volume, volume.projected.sources.all(source,
        (!has(source.secret) || source.secret.?items.orValue([]).size() > 0)
        && (!has(source.configMap) || source.configMap.?items.orValue([]).size() > 0
          || source.configMap.?name.orValue('') in ['kube-root-ca.crt', 'openshift-service-ca.crt'])))
      .map(volume, volume.name)
# The API server has already added its token to a pod, but not to a template.
- name: unmoved
  expression: >-
    variables.containers.filter(container,
      container.?volumeMounts.orValue([]).exists(mount, mount.mountPath == '{{ $standard }}')
        ? !container.volumeMounts.exists(mount, mount.name == 'pods-api-serviceaccount'
          || mount.mountPath == '{{ $standard }}' && mount.name in variables.tokens)
        : variables.isPod || !variables.pod.spec.?automountServiceAccountToken.orValue(true))
- name: nodeTerms
  expression: >-
    variables.pod.spec.?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution.?nodeSelectorTerms
      .orValue([])
- name: labelsWithoutServer
  expression: >-
    {'kubernetes.io/os': 'windows', 'beta.kubernetes.io/os': 'windows', 'eks.amazonaws.com/compute-type': 'fargate',
      'type': 'virtual-kubelet'}
- name: hasNoServer
  expression: >-
    variables.pod.spec.?os.?name.orValue('') == 'windows'
    || variables.pod.spec.?securityContext.?windowsOptions.?hostProcess.orValue(false)
    || 'node.kubernetes.io/windows-build' in variables.pod.spec.?nodeSelector.orValue({})
    || variables.labelsWithoutServer.exists(key,
      variables.pod.spec.?nodeSelector[?key].orValue('') == variables.labelsWithoutServer[key])
    || variables.nodeTerms.size() > 0 && variables.nodeTerms.all(term,
      term.?matchExpressions.orValue([]).exists(it, it.key in variables.labelsWithoutServer && (
        it.operator == 'In' && it.?values.orValue([]).all(value, value == variables.labelsWithoutServer[it.key])
        || it.operator == 'NotIn' && it.key.endsWith('/os') && 'linux' in it.?values.orValue([]))))
- name: forbidsHostPath
  expression: >-
    dyn(namespaceObject).metadata.?labels[?'pod-security.kubernetes.io/enforce'].orValue('privileged') != 'privileged'
# Such a pod writes its own address of the API server into a kubeconfig, with a token that names no pod.
- name: installsCniPlugin
  expression: >-
    variables.pod.spec.?volumes.orValue([]).exists(volume,
      volume.?hostPath.?path.orValue('').matches('(^/etc/cni|/cni(/.*)?/net[.]d)/*$')
      && variables.containers.exists(container, container.?volumeMounts.orValue([])
        .exists(mount, mount.name == volume.name && !mount.?readOnly.orValue(false))))
- name: isMoved
  expression: >-
    !variables.hasNoServer && !variables.forbidsHostPath && !variables.installsCniPlugin
    && variables.unmoved.size() < variables.containers.size()
- name: aliasChoice
  expression: variables.pod.?metadata.?annotations[?'pods-api/host-alias'].orValue('')
# An alias counts for all containers, but only moved ones trust the certificate of the server.
- name: needsAlias
  expression: >-
    variables.isMoved && (variables.aliasChoice == 'true' || variables.aliasChoice == '' && variables.unmoved.size() == 0)
- name: hasAlias
  expression: >-
    variables.pod.spec.?hostAliases.orValue([]).exists(alias, 'pods-api.invalid' in alias.?hostnames.orValue([]))
{{- end }}
