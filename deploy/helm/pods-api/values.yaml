# A test generates docs/reference/values.md from this file. A comment describes the value below it, and `##` begins a section.

## The image

image:
  # The name of the image. In a checkout, it is the name that `cargo xtask image` uses. A published chart names the published
  # image.
  repository: localhost/pods-api
  # Its tag. Without a value, that is the chart's `appVersion`.
  tag: ""
  # A digest such as `sha256:0123…`. If set, it decides which image runs. A published chart knows the digest of its own image.
  digest: ""
  # `Always`, `IfNotPresent` or `Never`. Without a value, Kubernetes chooses.
  pullPolicy: ""
# The Secrets for your registry, such as `[{name: registry}]`.
imagePullSecrets: []

## Access

access:
  # The entries that admit agents (docs/start/admit.md), each under a name of your choice, with its options
  # (docs/reference/access.md#the-options-of-an-entry). A change of an entry restarts no server, and takes about a minute.
  # For example:
  #   shipper:
  #     serviceAccount: logging/shipper
  #     # These are optional. By default, the agent gets all methods and all pods, with the profile redacted.
  #     methods: [watch, metadata]
  #     namespaces: [shop, web]  # Helm removes an option without a value, so `namespaces:` alone means all namespaces.
  #     fields: [metadata, status]
  #     resources: [namespaces, nodes]  # Also serves these at the Kubernetes API.
  #     profile: no-env  # Also shows commands and their arguments. "" shows the environment variables, too.
  #     enabled: false  # Denies the agent, also if you have the rule uid=0.
  accounts: {}
  # The rules of `--allow`, in order (docs/reference/access.md#access-rules). They replace both default rules. One is
  # `node-root`, which allows root on the host, in static pods and in the server's pods. The other allows root in any pod at
  # the kubelet's socket path. An entry applies if no rule matches the agent, or if the first one that does is for `uid=0`.
  # For example:
  #   - gid=990,profile=redacted
  #   - node-root
  rules: []
  # Which users can connect to the sockets, in quotes (docs/reference/access.md#permission-to-connect). `"0666"` lets every
  # user connect, and the rules decide. That is the default if there are `accounts`, no `socketGroup`, and no `rules` for
  # others than root. Otherwise, only root and that group can connect.
  socketMode: ""
  # The ID of a group whose members can connect.
  socketGroup: null

# With `true`, the DaemonSets use the narrow service accounts, whose tokens read no more pods than the node's kubelet. With
# `false`, they use the wide ones, whose tokens read all pods (docs/concepts/security.md#rbac). The default is `true` on
# Kubernetes 1.36 and later, unless `extraArgs` or `extraEnv` names a kubeconfig. To give the
# version without a cluster, use `helm template --kube-version`.
impersonateNode: null

## The node

runtime:
  # The CRI socket on the nodes, such as `/run/cri-dockerd.sock`. The pod mounts its directory. Without a value, pods-api
  # finds containerd, CRI-O and the runtimes of k3s, RKE2 and k0s.
  socket: ""

kubelet:
  # The kubelet's root directory. Some distributions have another one (docs/reference/platforms.md).
  rootDirectory: /var/lib/kubelet
  # The directory that is the kubelet's `staticPodPath`.
  manifestsDirectory: /etc/kubernetes/manifests

apiServer:
  # The address of the API server. Without a value, pods-api uses the Service `kubernetes`. Set it if a CNI agent replaces
  # kube-proxy and also waits for pods-api: on a new node, each would wait for the other.
  host: ""
  # The port at that address.
  port: 6443

seLinux:
  # The SELinux type of the container (docs/reference/platforms.md#selinux). SELinux keeps other types from the node's
  # sockets and files. With `""`, the container runtime chooses the type. A node without SELinux ignores this.
  type: spc_t

# More capabilities. Linux before 5.11 needs `[SYS_RESOURCE]` for the eBPF programs.
extraCapabilities: []
# A RuntimeClass with runc or crun. Set it if the default handler is gVisor or Kata, from which no socket reaches the node.
runtimeClassName: ""

## The server

resources:
  requests:
    # On a saturated node, it decides how long agents wait (docs/concepts/sizing.md#cpu).
    cpu: 50m
    # It depends on the number and the size of a node's pods (docs/concepts/sizing.md#memory).
    memory: 128Mi
  limits:
    # Slow clients can hold twice `--max-pinned-bytes`, so lower that flag before you lower the limit. Caches use up to a
    # quarter of the limit while it is free.
    memory: 768Mi

outageProbes:
  # Runs a pod's readiness and startup probes while the kubelet's reports of it cannot arrive, as in an outage of the API
  # server (docs/concepts/pod-status.md#readiness-in-an-outage). With `false`, pods-api never connects to a pod, and
  # readiness is then frozen.
  enabled: true

terminationMessages:
  # Shows termination messages at once, also while the API server is unreachable. Otherwise, the message follows when the
  # kubelet reports it. The pod then mounts the logs and the volumes of all pods, including their Secrets
  # (docs/reference/platforms.md#termination-messages).
  enabled: false

ioUring:
  # The default seccomp profile of container runtimes refuses io_uring. So with `true`, the server's container names no
  # profile, and only the server's own filter confines it (docs/concepts/security.md#the-seccomp-filter). With `false`, the
  # container has the profile `RuntimeDefault`, too, and the server uses epoll.
  enabled: true

seccomp:
  # Gives the server's container the profile `Unconfined`, whatever `ioUring.enabled` says. Set it for io_uring where the
  # kubelet gives each pod the runtime's profile, as on Talos. The server keeps its own filter.
  unconfined: false
  # A profile of your own for the server, in the directory `seccomp` below `kubelet.rootDirectory`
  # (docs/guides/install-options.md#seccomp). It wins over the two values above. On a node without the file, the container
  # does not start.
  localhostProfile: ""

# More flags of `pods-api serve` (docs/reference/flags.md), such as `[--log-format=json]`.
extraArgs: []
# More environment variables.
extraEnv: []
# More volumes.
extraVolumes: []
# Their mounts.
extraVolumeMounts: []

## Monitoring

metrics:
  # The port of the admin listener, in the host network (docs/reference/server.md#the-admin-listener). It serves metrics
  # and probes without authentication, and can name pods.
  port: 9477
  # `127.0.0.1`, or for all addresses `0.0.0.0` or `"[::]"`. Without a value, it is `0.0.0.0` with a PodMonitor, and
  # otherwise `127.0.0.1`.
  address: ""

podMonitor:
  # Creates a PodMonitor for the Prometheus Operator (docs/guides/monitor.md#scrape-the-metrics). The jobs are `pods-api`
  # and `pods-api-standby`, as the alerts expect.
  enabled: false
  # The time between scrapes, such as `30s`. Without a value, Prometheus chooses.
  interval: ""
  # The labels by which your Prometheus selects its PodMonitors.
  labels: {}

## Scheduling and rollouts

# The nodes that get a server.
nodeSelector:
  kubernetes.io/os: linux
# Excludes Fargate and virtual nodes. The pod would never start there, and every rollout would wait for it.
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
            - {key: type, operator: NotIn, values: [virtual-kubelet]}
# Lets the pod run on nodes with any taint.
tolerations:
  - operator: Exists
# The priority of the pods.
priorityClassName: system-node-critical
priorityQuota:
  # Creates the ResourceQuota that GKE requires for that class outside of kube-system. By default, the chart creates it
  # there. It recognizes GKE by the cluster's version, such as `1.37.2-gke.100`.
  enabled: null

updateStrategy:
  # With `OnDelete`, a server changes only when you delete its pod.
  type: RollingUpdate
  rollingUpdate:
    # How many nodes a rollout changes at once. With a surge, it is the number of nodes with two servers.
    maxUnavailable: 10%
# A rollout continues to the next nodes only after the new servers and standbys have been ready for this many seconds.
minReadySeconds: 60
surge:
  # Upgrades without downtime: the new server starts beside the old one, and takes over its sockets
  # (docs/guides/upgrade.md#upgrades-without-downtime). `agents.enabled` turns this on, too, unless `agents.surge` is `false`.
  enabled: false

# Labels for all pods of the chart.
podLabels: {}
# Annotations for all pods of the chart.
podAnnotations: {}
server:
  # Labels for only the server's pods.
  podLabels: {}
  # Annotations for only the server's pods.
  podAnnotations: {}
guard:
  # Labels for the pod of the hook Job, which checks for moved agents
  # (docs/proxy/operation.md#helm-commands-that-are-refused). It runs before a rollback to a revision without the TLS
  # listener, and before an uninstall of one with that listener.
  podLabels: {}
  # Annotations for that pod.
  podAnnotations: {}
  # The resources of that pod. Without a value, it has the server's.
  resources: {}

## The TLS listener

kubernetesApi:
  # Serves the Kubernetes API over TLS at each node IP, for agents with service account tokens (docs/proxy/tls.md).
  enabled: false
  # Its port at each node IP.
  port: 10270
  # A Secret of the type `kubernetes.io/tls` with one CA certificate and key for all nodes
  # (docs/proxy/tls.md#agents-without-a-setting-for-a-kubeconfig). Without it, each node creates its own CA.
  caSecret: ""

## The proxy

agents:
  # Moves agents: each pod with the label `pods-api/view` sends its Kubernetes API requests to the pods-api of its node
  # (docs/proxy/overview.md). This also turns on the TLS listener, the standby and a surge. Before Kubernetes 1.36, pods need
  # `pods-api inject` as well.
  enabled: false
  # Upgrades pods-api without downtime, as `surge.enabled` does. On a full node, the second pod can preempt another pod. With
  # `false`, agents use the standby for some seconds instead (docs/proxy/operation.md#nodes-without-room-for-a-second-pod).
  surge: true
  # Gives moved pods a host alias from `kubernetes.default.svc` to pods-api
  # (docs/proxy/injection.md#the-name-of-the-api-server). This needs kube-proxy, or a replacement that implements
  # `internalTrafficPolicy`.
  hostAlias: true
  # The cluster IP of the Service `local-pods-api`, if your manifests must know it in advance. It cannot change later.
  serviceIP: ""
  # Helm refuses an upgrade that would cut off moved pods. Its message has the number that forces this one upgrade.
  forceRevision: 0

standby:
  # With `agents.enabled`, a second pod on each node forwards the requests of moved agents while the server is down
  # (docs/proxy/operation.md#the-standby). It gets `extraArgs` and `extraEnv`, too.
  enabled: true
  # `RollingUpdate` starts each new standby beside the old one. With `OnDelete`, a standby changes only when you delete its
  # pod, and tools that wait for an upgrade time out. Without a value, it is the first if the server has a surge, too, and
  # otherwise the second.
  updateStrategy: ""
  # The port of its metrics and probes, at `metrics.address`.
  metricsPort: 9478
  # Labels for only the standby's pods.
  podLabels: {}
  # Annotations for only the standby's pods.
  podAnnotations: {}
  resources:
    requests:
      # The standby's CPU request.
      cpu: 25m
      # Its memory request.
      memory: 24Mi
    limits:
      # Its memory limit.
      memory: 512Mi
