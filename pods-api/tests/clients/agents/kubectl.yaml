# A pod in which the test runs kubectl.
apiVersion: v1
kind: ServiceAccount
metadata: {name: kubectl, namespace: agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: kubectl}
rules:
  - {apiGroups: [''], resources: [namespaces, nodes, pods, pods/log, services], verbs: [get, list, watch]}
  - {apiGroups: [''], resources: [pods], verbs: [patch]}
  - {apiGroups: [''], resources: [pods/attach, pods/exec, pods/portforward], verbs: [create, get]}
  - {apiGroups: [''], resources: [configmaps], verbs: [create, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: kubectl}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kubectl}
subjects: [{kind: ServiceAccount, name: kubectl, namespace: agents}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kubectl, namespace: agents}
spec:
  selector: {matchLabels: {app: kubectl}}
  template:
    metadata: {labels: {app: kubectl}}
    spec:
      serviceAccountName: kubectl
      containers:
        - name: kubectl
          image: localhost/test:1
          volumeMounts:
            - {name: program, mountPath: /opt/kubectl, readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
        - {name: program, hostPath: {path: /etc/kubernetes/clients/kubectl}}
        - {name: lib, hostPath: {path: /lib}}
        - {name: lib64, hostPath: {path: /lib64}}
