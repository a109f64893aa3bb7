# The namespaces and accounts of the simulated cluster, and their rights.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
  - {apiVersion: v1, kind: Namespace, metadata: {name: agents}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: web, namespace: shop}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: bench, namespace: agents}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: pods-api, namespace: agents}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: fluentd, namespace: agents}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: vector, namespace: agents}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: collector, namespace: agents}}
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: agents}, data: {level: info}}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: read-pods}
    rules: [{apiGroups: [""], resources: [pods, namespaces], verbs: [list, watch]}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: read-pods}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: read-pods}
    subjects:
      - {kind: ServiceAccount, name: pods-api, namespace: agents}
      - {kind: ServiceAccount, name: fluentd, namespace: agents}
      - {kind: ServiceAccount, name: vector, namespace: agents}
      - {kind: ServiceAccount, name: collector, namespace: agents}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: read-nodes}
    rules: [{apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: read-nodes}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: read-nodes}
    subjects:
      - {kind: ServiceAccount, name: pods-api, namespace: agents}
      - {kind: ServiceAccount, name: vector, namespace: agents}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: read-settings}
    rules: [{apiGroups: [""], resources: [configmaps], verbs: [get, list, watch]}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: read-settings}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: read-settings}
    subjects: [{kind: ServiceAccount, name: collector, namespace: agents}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: {name: read-logs}
    rules: [{apiGroups: [""], resources: [pods/log], verbs: [get]}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: review-tokens}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
    subjects: [{kind: ServiceAccount, name: pods-api, namespace: agents}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: bench}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
    subjects: [{kind: ServiceAccount, name: bench, namespace: agents}]
