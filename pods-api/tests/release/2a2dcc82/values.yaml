image:
  repository: localhost/pods-api
  tag: ""
  digest: ""
  pullPolicy: ""
imagePullSecrets: []
resources:
  requests:
    cpu: 5m
    memory: 56Mi
  limits:
    memory: 512Mi
access:
  rules: []
  socketMode: ""
  socketGroup: null
agents:
  enabled: false
kubernetesApi:
  enabled: false
  port: 10270
  caSecret: ""
runtime:
  socket: ""
kubelet:
  rootDirectory: /var/lib/kubelet
  manifestsDirectory: /etc/kubernetes/manifests
terminationMessages:
  enabled: false
apiServer:
  host: ""
  port: 6443
seLinux:
  type: spc_t
seccomp:
  localhostProfile: ""
metrics:
  port: 9477
  address: ""
podMonitor:
  enabled: false
  interval: ""
  labels: {}
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraCapabilities: []
podLabels: {}
podAnnotations: {}
priorityClassName: system-node-critical
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 10%
surge:
  enabled: false
nodeSelector:
  kubernetes.io/os: linux
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
            - {key: type, operator: NotIn, values: [virtual-kubelet]}
tolerations:
  - operator: Exists
