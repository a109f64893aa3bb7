# docs/reference/platforms.md has the values that each kind of node needs.

image:
  # In a checkout, the name that `cargo xtask image` uses. A published chart names the published image.
  repository: localhost/pods-api
  # The default is the chart's appVersion.
  tag: ""
  # For example, sha256:0123…. If set, it decides which image runs. A published chart knows the digest of its own image.
  digest: ""
  # Always, IfNotPresent or Never. Without a value, Kubernetes chooses.
  pullPolicy: ""
# For example, [{name: registry}].
imagePullSecrets: []

# On a busy node, the CPU request decides how long agents wait. The memory request is enough for 500 running pods of
# 30 kB, or 1,000 of 10 kB (docs/concepts/sizing.md). Slow clients can hold twice --max-pinned-bytes, which is 2 x 256 MiB
# by default, so lower that flag before you lower the limit. Caches use up to a quarter of the limit while it is free.
resources:
  requests:
    cpu: 50m
    memory: 128Mi
  limits:
    memory: 768Mi

# Which clients may call pods-api, and what they see (docs/start/admit.md, docs/reference/access.md).
access:
  # The agents to admit, each under a name of your choice. A change of an entry restarts no server, and takes about a
  # minute. For example:
  #   shipper:
  #     serviceAccount: logging/shipper
  #     # These are optional. By default, the agent gets all methods and all pods, with the profile redacted.
  #     methods: [watch, metadata]
  #     namespaces: [shop, web]
  #     fields: [metadata, status]
  #     resources: [namespaces, nodes]  # Also serves these at the Kubernetes API.
  #     profile: no-env  # Also shows commands and their arguments. "" shows the environment variables, too.
  #     enabled: false  # Denies the agent, also if you have the rule uid=0.
  # An entry applies if no rule matches the agent, or if the first one that does is for `uid=0`. Helm removes an option
  # without a value, so `namespaces:` alone means all namespaces.
  accounts: {}
  # The rules of --allow, in order. The default is node-root: root on the host, in static pods and in the server's pods.
  # Your rules replace that default. For example:
  #   - gid=990,profile=redacted
  #   - node-root
  rules: []
  # Which users can connect to the sockets. Use quotes: "0666" lets every user connect, and the rules decide. That is the
  # default if there are `accounts`, no `socketGroup`, and no `rules` for others than root. Otherwise, only root and that
  # group can connect.
  socketMode: ""
  # The ID of a group whose members can connect.
  socketGroup: null

# With true, the DaemonSets use the narrow service accounts, whose tokens read no more pods than the node's kubelet. With
# false, they use the wide ones, whose tokens read all pods (docs/concepts/security.md). The default is true on Kubernetes
# 1.36 and later, unless extraArgs or extraEnv names a kubeconfig. `helm template` takes the version from --kube-version.
impersonateNode: null

# Moves agents: each pod with the label pods-api/view sends its Kubernetes API requests to the pods-api of its node
# (docs/proxy/overview.md). This also turns on kubernetesApi and the standby.
# Before Kubernetes 1.36, pods need `pods-api inject` as well.
agents:
  enabled: false
  # Upgrades pods-api without downtime, as surge.enabled does. On a full node, the second pod can preempt
  # another pod. With false, agents use the standby for some seconds instead.
  surge: true
  # Gives moved pods a host alias from kubernetes.default.svc to pods-api (docs/proxy/injection.md). This needs kube-proxy,
  # or a replacement that implements internalTrafficPolicy.
  hostAlias: true
  # The cluster IP of the Service local-pods-api, if your manifests must know it in advance. It cannot change later.
  serviceIP: ""
  # Helm refuses an upgrade that would cut off moved pods. Its message has the number that forces this one upgrade.
  forceRevision: 0

# With agents.enabled, a second pod on each node forwards the requests of moved agents while the server is down.
standby:
  enabled: true
  # RollingUpdate starts each new standby beside the old one. With OnDelete, a standby changes only when you delete its
  # pod, and tools that wait for an upgrade time out (docs/proxy/operation.md). The default is RollingUpdate if the server
  # has a surge, too, and otherwise OnDelete.
  updateStrategy: ""
  # The port of its metrics and probes, at metrics.address.
  metricsPort: 9478
  podLabels: {}
  podAnnotations: {}
  resources:
    requests:
      cpu: 25m
      memory: 24Mi
    limits:
      memory: 512Mi

# Serves the Kubernetes API over TLS at each node IP, for agents with service account tokens
# (docs/proxy/tls.md).
kubernetesApi:
  enabled: false
  port: 10270
  # A Secret of the type kubernetes.io/tls with one CA certificate and key for all nodes. Without it, each node creates
  # its own CA.
  caSecret: ""

runtime:
  # The CRI socket on the nodes, such as /run/cri-dockerd.sock. The pod mounts its directory. Without a value, pods-api
  # finds containerd, CRI-O and the runtimes of k3s, RKE2 and k0s.
  socket: ""

kubelet:
  # The kubelet's --root-dir.
  rootDirectory: /var/lib/kubelet
  # The directory that is the kubelet's staticPodPath.
  manifestsDirectory: /etc/kubernetes/manifests

# Shows termination messages at once, also while the API server is unreachable. Otherwise the message
# follows when the kubelet reports it. The pod then mounts the logs and the volumes of all pods, including their Secrets.
terminationMessages:
  enabled: false

# Runs a pod's readiness and startup probes while the kubelet's reports of it cannot arrive, as in an outage of the API
# server (docs/concepts/pod-status.md). With false, pods-api never connects to a pod, and readiness is then frozen.
outageProbes:
  enabled: true

# The address of the API server. Without a host, pods-api uses the Service `kubernetes`. Set it if a CNI agent replaces
# kube-proxy and also waits for pods-api: on a new node, each would wait for the other.
apiServer:
  host: ""
  port: 6443

seLinux:
  # SELinux keeps other containers from the node's sockets and files. A node without SELinux ignores this. With "", the
  # container runtime chooses the type.
  type: spc_t

# The default seccomp profile of container runtimes refuses io_uring. So with true, the server's container names no profile,
# and only the server's own filter confines it (docs/concepts/security.md). With false, the container has the profile
# RuntimeDefault, too, and the server uses epoll.
ioUring:
  enabled: true

seccomp:
  # Gives the server's container the profile Unconfined, whatever ioUring.enabled says. Set it for io_uring where the kubelet
  # gives each pod the runtime's profile, as on Talos. The server keeps its own filter.
  unconfined: false
  # A profile of your own for the server, in the directory `seccomp` below kubelet.rootDirectory. It wins over the two values
  # above. On a node without the file, the container does not start.
  localhostProfile: ""

# The admin listener, in the host network. It serves metrics and probes without authentication, and can name pods.
metrics:
  port: 9477
  # 127.0.0.1, or for all addresses 0.0.0.0 or "[::]". The default is 0.0.0.0 with a PodMonitor, and otherwise 127.0.0.1.
  address: ""

# For the Prometheus Operator. The jobs are pods-api and pods-api-standby, as deploy/prometheus/alerts.yaml expects.
podMonitor:
  enabled: false
  # For example, 30s. The default is that of Prometheus.
  interval: ""
  # The labels by which your Prometheus selects its PodMonitors.
  labels: {}

# More flags and variables of `pods-api serve` (docs/reference/server.md), such as [--log-format=json]. The standby gets
# them, too.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Linux before 5.11 needs [SYS_RESOURCE] for the eBPF programs.
extraCapabilities: []

# For all pods of the chart. `server`, `standby` and `guard` have the same two values for their own pods.
podLabels: {}
podAnnotations: {}
server:
  podLabels: {}
  podAnnotations: {}
# The Job that checks for moved agents before an uninstall or a rollback.
guard:
  podLabels: {}
  podAnnotations: {}
  # The default is `resources`.
  resources: {}

# A RuntimeClass with runc or crun. Set it if the default handler is gVisor or Kata, from which no socket reaches the node.
runtimeClassName: ""
priorityClassName: system-node-critical
# Creates the ResourceQuota that GKE requires for this priority class outside of kube-system. By default, the chart
# creates it there. It recognizes GKE by the cluster's version, such as 1.37.2-gke.100.
priorityQuota:
  enabled: null
# A rollout continues to the next nodes only after the new servers and standbys have been ready for this long.
minReadySeconds: 60
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 10%
# Upgrades without downtime: the new server starts beside the old one, and takes over its sockets
# (docs/guides/upgrade.md). maxUnavailable above then is the number of nodes with two servers. The pod declares no port.
# agents.enabled turns this on, too, unless agents.surge is false.
surge:
  enabled: false

# The pod would never start on Windows, Fargate and virtual nodes, and every rollout would wait for it.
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
