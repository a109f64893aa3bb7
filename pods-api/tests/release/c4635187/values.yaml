image:
  repository: localhost/pods-api
  tag: ""
  digest: ""
  pullPolicy: ""
imagePullSecrets: []
resources:
  requests:
    cpu: 50m
    memory: 128Mi
  limits:
    memory: 768Mi
cpuReservation:
  enabled: false
access:
  accounts: {}
  rules: []
  socketMode: ""
  socketGroup: null
impersonateNode: null
agents:
  enabled: false
  surge: true
  hostAlias: true
  serviceIP: ""
  forceRevision: 0
standby:
  enabled: true
  updateStrategy: ""
  metricsPort: 9478
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 25m
      memory: 24Mi
    limits:
      memory: 512Mi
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
outageProbes:
  enabled: true
apiServer:
  host: ""
  port: 6443
seLinux:
  type: spc_t
ioUring:
  enabled: false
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
server:
  podLabels: {}
  podAnnotations: {}
guard:
  podLabels: {}
  podAnnotations: {}
  resources: {}
runtimeClassName: ""
priorityClassName: system-node-critical
priorityQuota:
  enabled: null
minReadySeconds: 60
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
