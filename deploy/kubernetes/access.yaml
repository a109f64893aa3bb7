# The wide service account, which works on each supported version of Kubernetes. Its token can read the pods of all nodes. From
# 1.36 on, deploy/narrow avoids that. This file is applied before the DaemonSet, whose pods cannot start without the account.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pods-api
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: pods-api
  annotations:
    # The chart reads this before an upgrade, which must not cut off moved agents.
    pods-api/agents-enabled: "false"
rules:
  # The server requests the pods of its own node only. `doctor` and the chart's hook list the labelled pods of all nodes.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # The addresses of the node are part of each pod's status.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # Agents ask for the labels of their Node and of namespaces. The server uses this only once one has.
  - apiGroups: [""]
    resources: [nodes, namespaces]
    verbs: [list, watch]
  # The API server decides about the token of an agent if the cluster's keys cannot, or if the server cannot read them.
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pods-api
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: pods-api
subjects:
  - kind: ServiceAccount
    name: pods-api
    namespace: kube-system
