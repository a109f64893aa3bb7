# Prometheus discovers pods, nodes and services. It drops all targets, so it scrapes none.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - apiGroups: ['']
    resources: [nodes, nodes/proxy, nodes/metrics, services, endpoints, pods, ingresses, configmaps]
    verbs: [get, list, watch]
  - {apiGroups: [extensions, networking.k8s.io], resources: [ingresses, ingresses/status], verbs: [get, list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: agents}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: agents}
data:
  prometheus.yml: |
    scrape_configs:
      - {job_name: pods, kubernetes_sd_configs: [{role: pod}], relabel_configs: [{action: drop}]}
      - {job_name: nodes, kubernetes_sd_configs: [{role: node}], relabel_configs: [{action: drop}]}
      - {job_name: services, kubernetes_sd_configs: [{role: service}], relabel_configs: [{action: drop}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: prometheus, namespace: agents}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
        - name: prometheus
          image: localhost/test:1
          command: [/opt/prometheus, --config.file=/etc/config/prometheus.yml, --storage.tsdb.path=/data]
          volumeMounts:
            - {name: program, mountPath: /opt/prometheus, readOnly: true}
            - {name: config, mountPath: /etc/config}
            - {name: data, mountPath: /data}
      volumes:
        - {name: program, hostPath: {path: /etc/kubernetes/clients/prometheus}}
        - {name: config, configMap: {name: prometheus}}
        - {name: data, emptyDir: {}}
