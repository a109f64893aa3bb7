# A manager of controller-runtime. As with kubebuilder, a Role has the rights for leader election.
apiVersion: v1
kind: ServiceAccount
metadata: {name: manager, namespace: agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: manager}
rules:
  - {apiGroups: [''], resources: [namespaces, nodes], verbs: [get, list, watch]}
  - {apiGroups: [''], resources: [configmaps, pods], verbs: [get, list, watch, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: manager}
subjects: [{kind: ServiceAccount, name: manager, namespace: agents}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: manager, namespace: agents}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
  - {apiGroups: [''], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: manager, namespace: agents}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: manager}
subjects: [{kind: ServiceAccount, name: manager, namespace: agents}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: manager, namespace: agents}
spec:
  selector: {matchLabels: {app: manager}}
  template:
    metadata: {labels: {app: manager}}
    spec:
      serviceAccountName: manager
      securityContext: {runAsUser: 65532}
      containers:
        - name: manager
          image: localhost/test:1
          command: [/opt/manager]
          volumeMounts:
            - {name: program, mountPath: /opt/manager, readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
        - {name: program, hostPath: {path: /etc/kubernetes/clients/manager}}
        - {name: lib, hostPath: {path: /lib}}
        - {name: lib64, hostPath: {path: /lib64}}
