# Runs pods-api on every node of a cluster:
#
#   kubectl apply -f deploy/kubernetes
#
# Its token reads all pods of the cluster. On Kubernetes 1.36 and later, run `kubectl apply -k deploy/narrow` instead, whose
# token reads only those of its node.
#
# docs/start/install.md explains how to get the image onto the nodes. These manifests are the defaults of the chart in
# deploy/helm before Kubernetes 1.36, and a test keeps them equal.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: pods-api
  namespace: kube-system
  labels: &labels
    app.kubernetes.io/name: pods-api
spec:
  selector:
    matchLabels: *labels
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 10%
  # A version that crashes within this time stops the rollout at its first nodes.
  minReadySeconds: 60
  template:
    metadata:
      labels: *labels
      annotations:
        # The Cluster Autoscaler would evict the server before the agents that need it.
        cluster-autoscaler.kubernetes.io/enable-ds-eviction: "false"
        # The default AppArmor profile would hide the executables of callers and refuse mounts. A node without AppArmor
        # ignores this. Kubernetes 1.30 and later warn that the field appArmorProfile replaces it, but 1.29 refuses that.
        container.apparmor.security.beta.kubernetes.io/pods-api: unconfined
    spec:
      priorityClassName: system-node-critical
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
      serviceAccountName: pods-api
      # The server finds the pod of a caller by the caller's process ID, so it must see all processes of the node.
      # Without this, it denies every caller outside its own pod.
      hostPID: true
      # The server must run before pods have a network, because CNI agents are among its clients. The admin listener is
      # on 127.0.0.1 of the node. If Prometheus runs elsewhere, set PODS_API_ADMIN to 0.0.0.0:9477. That listener has no
      # authentication, and names the entries, and the pods and manifests that have problems.
      hostNetwork: true
      containers:
        - name: pods-api
          image: localhost/pods-api:0.14.0
          # The container names no seccomp profile, because the runtime's default refuses io_uring. With --seccomp, the
          # server installs a filter of its own when it has created its rings.
          args: [serve, --accounts-dir=/etc/pods-api-accounts, --seccomp]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: PODS_API_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # For PODS_API_KUBERNETES_LISTEN (docs/proxy/tls.md).
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            # Root in a pod with one of these service accounts counts as root of the node, as in a second server's pod.
            - name: PODS_API_OWN_ACCOUNTS
              value: kube-system/pods-api,kube-system/pods-api-narrow
            # Keeps the filter if a patch replaces `args`.
            - name: PODS_API_SECCOMP
              value: "true"
          # For the probes. The image sets PODS_API_ADMIN to 127.0.0.1:9477.
          # If you change that port, change this one, too.
          ports:
            - name: admin
              containerPort: 9477
          # Delays the first readiness probe. The server is usually ready within a second, and an earlier probe would
          # fail: Kubernetes would report a warning, and look again only after ten seconds.
          startupProbe:
            httpGet:
              host: 127.0.0.1
              path: /healthz
              port: admin
            initialDelaySeconds: 2
            periodSeconds: 2
            failureThreshold: 90
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              path: /readyz
              port: admin
            timeoutSeconds: 5
          # The server's watchdog ends it within seconds if a thread hangs. This probe waits three minutes, because a
          # restart does not help a server whose disk or node is slow.
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              path: /healthz
              port: admin
            timeoutSeconds: 5
            failureThreshold: 18
          # On a busy node, the CPU request decides how long agents wait. docs/concepts/sizing.md has the formula for
          # the memory. Slow clients can use twice --max-pinned-bytes, by default 2 x 256 MiB, so lower that flag before
          # you lower the limit. Caches use up to a quarter of the limit while it is free.
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 768Mi
          securityContext:
            runAsUser: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              # SYS_PTRACE reads which executable a caller runs. BPF and PERFMON load the kernel programs; Linux before
              # 5.11 also needs SYS_RESOURCE for that, and Linux before 5.8 does not have them. CHOWN is for
              # --socket-group; without that flag, the server drops CHOWN when it starts. SETUID gets the pipes for
              # zero-copy lists after the container runtime has used up those of root, and is dropped, too.
              add: [SYS_PTRACE, BPF, PERFMON, CHOWN, SETUID]
            # SELinux keeps other containers from the node's sockets and files. A node without SELinux ignores this.
            seLinuxOptions:
              type: spc_t
          volumeMounts:
            # Static pods come from their manifests, so their changes do not depend on the API server. k3s and RKE2 keep
            # them in another directory; without that, the server knows static pods only by their mirror pods.
            - name: manifests
              mountPath: /etc/kubernetes/manifests
              readOnly: true
            # Mount directories, not sockets: the server makes a new socket at each start.
            - name: socket
              mountPath: /run/pods-api
            # The pods are saved here, for a restart while the API server is away.
            - name: state
              mountPath: /var/lib/pods-api
            # The path of the kubelet's own Pods API. The server reads it, and serves it while no kubelet does.
            - name: kubelet-socket
              mountPath: /var/lib/kubelet/pods-api
            # The container runtime: containerd, CRI-O, or that of k3s, RKE2 or k0s. Docker and MicroK8s need another
            # mount (docs/reference/platforms.md).
            - name: containerd
              mountPath: /run/containerd
              readOnly: true
            - name: crio
              mountPath: /run/crio
              readOnly: true
            - name: k3s
              mountPath: /run/k3s
              readOnly: true
            - name: k0s
              mountPath: /run/k0s
              readOnly: true
            # The cgroups of all pods. A container's own /sys/fs/cgroup shows only its own.
            - name: cgroups
              mountPath: /host/sys/fs/cgroup
              readOnly: true
            # Other programs of the node find the map from cgroups to pods here (docs/reference/bpf-map.md).
            - name: bpf
              mountPath: /sys/fs/bpf
            - name: pods-api-accounts
              mountPath: /etc/pods-api-accounts
              readOnly: true
      # A missing directory is created, empty. So the same file works with each of these runtimes.
      volumes:
        - name: manifests
          hostPath:
            path: /etc/kubernetes/manifests
            type: DirectoryOrCreate
        - name: socket
          hostPath:
            path: /run/pods-api
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/pods-api
            type: DirectoryOrCreate
        # Change this path, not the mountPath, for a kubelet with another --root-dir.
        - name: kubelet-socket
          hostPath:
            path: /var/lib/kubelet/pods-api
            type: DirectoryOrCreate
        - name: containerd
          hostPath:
            path: /run/containerd
            type: DirectoryOrCreate
        - name: crio
          hostPath:
            path: /run/crio
            type: DirectoryOrCreate
        - name: k3s
          hostPath:
            path: /run/k3s
            type: DirectoryOrCreate
        - name: k0s
          hostPath:
            path: /run/k0s
            type: DirectoryOrCreate
        - name: cgroups
          hostPath:
            path: /sys/fs/cgroup
            type: Directory
        - name: bpf
          hostPath:
            path: /sys/fs/bpf
            type: Directory
        # A projected volume is a tmpfs. The kubelet removes a plain ConfigMap volume if it cannot update it on a full disk,
        # and would empty an optional one if the ConfigMap is deleted, as in a rollback.
        - name: pods-api-accounts
          projected:
            sources:
              - configMap: {name: pods-api-accounts}
