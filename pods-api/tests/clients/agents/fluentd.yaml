# The requests of Fluentd. Its chart does not set K8S_NODE_NAME, so it asks for all pods.
apiVersion: v1
kind: ServiceAccount
metadata: {name: fluentd, namespace: agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: fluentd}
rules:
  - {apiGroups: [''], resources: [pods, namespaces], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: fluentd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: fluentd}
subjects: [{kind: ServiceAccount, name: fluentd, namespace: agents}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: fluentd, namespace: agents}
spec:
  selector: {matchLabels: {app: fluentd}}
  template:
    metadata: {labels: {app: fluentd}}
    spec:
      serviceAccountName: fluentd
      containers:
        - name: fluentd
          image: localhost/test:1
          command: [/usr/bin/ruby, /opt/fluentd]
          volumeMounts:
            - {name: program, mountPath: /opt/fluentd, readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
            - {name: usr, mountPath: /usr, readOnly: true}
      volumes:
        - {name: program, hostPath: {path: /etc/kubernetes/clients/fluentd}}
        - {name: lib, hostPath: {path: /lib}}
        - {name: lib64, hostPath: {path: /lib64}}
        - {name: usr, hostPath: {path: /usr}}
