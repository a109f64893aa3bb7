# The narrow service account. Its token reads no pod and no Node of another node.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pods-api-narrow
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pods-api-narrow
rules:
  # The token may act as the node that its pod runs on. The Node authorizer then decides, as it does for the kubelet.
  - apiGroups: [authentication.k8s.io]
    resources: [nodes]
    verbs: ["impersonate:associated-node"]
  # It may do so only to read. The server watches the pods, and the Node once an agent has asked for its labels.
  - apiGroups: [""]
    resources: [pods, nodes]
    verbs: ["impersonate-on:associated-node:list", "impersonate-on:associated-node:watch"]
  # The addresses of the node are part of each pod's status.
  - apiGroups: [""]
    resources: [nodes]
    verbs: ["impersonate-on:associated-node:get"]
  # Agents ask for the labels of namespaces. A node may not read those, and RBAC cannot name the ones with a pod on it.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # The API server decides about the token of an agent if the cluster's keys cannot, or if the server cannot read them.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pods-api-narrow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: pods-api-narrow
subjects:
  - kind: ServiceAccount
    name: pods-api-narrow
    namespace: kube-system
