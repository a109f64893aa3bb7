# The requests of Vector. It has no right to get an object.
apiVersion: v1
kind: ServiceAccount
metadata: {name: vector, namespace: agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: vector}
rules:
  - {apiGroups: [''], resources: [namespaces, nodes, pods], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: vector}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: vector}
subjects: [{kind: ServiceAccount, name: vector, namespace: agents}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: vector, namespace: agents}
spec:
  selector: {matchLabels: {app: vector}}
  template:
    metadata: {labels: {app: vector}}
    spec:
      serviceAccountName: vector
      containers:
        - name: vector
          image: localhost/test:1
          command: [/opt/vector]
          env: [{name: VECTOR_SELF_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts:
            - {name: program, mountPath: /opt/vector, readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
        - {name: program, hostPath: {path: /etc/kubernetes/clients/vector}}
        - {name: lib, hostPath: {path: /lib}}
        - {name: lib64, hostPath: {path: /lib64}}
