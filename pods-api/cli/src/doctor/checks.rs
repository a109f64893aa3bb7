//! What each check means, and how to repair what it finds.
//!
//! `doctor` prints the repair of a check that is not `ok`, and a test generates the table of the page on
//! troubleshooting from [`CHECKS`]. Each text is a cell of that table, so it has no final full stop.

/// One check of `doctor`.
pub struct CheckDefinition {
    pub name: &'static str,
    /// When the check is not `ok`.
    pub condition: &'static str,
    /// What clients lose then.
    pub harm: &'static str,
    pub repair: &'static str,
    /// A page of the manual that says more, as a path below `docs/`.
    pub page: Option<&'static str>,
}

impl CheckDefinition {
    /// Returns `None` for a check that only a newer server has.
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        CHECKS.iter().find(|check| check.name == name)
    }

    /// Says in one line what to do.
    pub(super) fn advice(&self) -> String {
        match self.page {
            Some(page) => format!("{}. See docs/{page}", self.repair),
            None => format!("{}.", self.repair),
        }
    }
}

/// All checks, in the order of the manual.
pub const CHECKS: &[CheckDefinition] = &[
    CheckDefinition {
        name: "source/apiserver",
        condition: "The API server is unreachable, has lost etcd, or refuses pods-api",
        harm: "Clients keep their pods, and container states stay current. New pods, deletions and changes \
            of labels can be missing",
        repair: "Repair the control plane or the network, and pods-api reconnects by itself. After a 401 or \
            a 403, repair its credentials",
        page: Some("troubleshooting.md#the-api-server-refuses-pods-api"),
    },
    CheckDefinition {
        name: "source/upstream",
        condition: "The kubelet has a Pods API, but that fails. A kubelet without this API is `ok`",
        harm: "The kubelet has usually stopped or hangs, so the results of its probes do not arrive",
        repair: "Read the kubelet's log, and restart it",
        page: None,
    },
    CheckDefinition {
        name: "source/manifest",
        condition: "The manifest of a static pod is unreadable, invalid or a duplicate, or the kubelet has \
            not started its pod",
        harm: "That static pod is missing or outdated",
        repair: "Correct or remove the file that the line names. If only the kubelet rejects it, read the \
            kubelet's log",
        page: None,
    },
    CheckDefinition {
        name: "source/cri",
        condition: "The container runtime does not answer, has none of the kubelet's pods, or hangs for one \
            pod",
        harm: "Starts and exits come seconds later. An exit can show `ContainerStatusUnknown` until its \
            cause is known",
        repair: "Repair the runtime, or set the chart's `runtime.socket` to the socket that the kubelet \
            uses. If the line names a pod, delete it or kill its shim",
        page: None,
    },
    CheckDefinition {
        name: "readiness",
        condition: "The kubelet's reports do not arrive for some pod, or a container has a probe that \
            pods-api cannot run in an outage",
        harm: "A container can keep an outdated readiness",
        repair: "Repair what the line names: the API server, the kubelet, or a static pod without a mirror \
            pod",
        page: Some("concepts/pod-status.md#readiness-in-an-outage"),
    },
    CheckDefinition {
        name: "metadata",
        condition: "A client watches namespaces or the Node, or did within the last three minutes, and \
            pods-api cannot read them",
        harm: "The client has outdated labels or none, and the namespace of a new pod is not known",
        repair: "Repair the API server. If the reads are forbidden, apply the chart again. If the list is \
            too large, raise the memory limit",
        page: Some("concepts/sizing.md#memory"),
    },
    CheckDefinition {
        name: "access",
        condition: "An entry is invalid, or there are entries but pods-api cannot prove who a new caller is",
        harm: "The agent of an invalid entry is denied. Without that proof, the entries admit only agents \
            that run as root, or nobody",
        repair: "Correct the entry that the line names. For the proof, pods-api needs `hostPID`, and eBPF \
            or Linux 6.5",
        page: Some("reference/access.md#unknown-callers"),
    },
    CheckDefinition {
        name: "memory",
        condition: "A restart would not fit into the memory limit, or pods-api has refused a list of pods \
            that is too large",
        harm: "The next start can be OOM-killed. After a refused list, clients keep outdated pods",
        repair: "Raise `resources.limits.memory` to at least the size in the line, or delete finished pods",
        page: Some("concepts/sizing.md#memory"),
    },
    CheckDefinition {
        name: "state",
        condition: "pods-api cannot write to `/var/lib/pods-api`, or a write has taken over 10 s",
        harm: "Clients notice nothing yet. After a restart in an outage, pods are missing or outdated",
        repair: "Free some space, or repair the disk",
        page: None,
    },
    CheckDefinition {
        name: "kernel",
        condition: "pods-api does not see the node's processes, `--cgroup-root` does not exist, pods have \
            too many cgroups, or its scans hang",
        harm: "Lookups of processes and cgroups find no pod, and callers that pods-api cannot identify are denied",
        repair: "Give the pod `hostPID`, correct the flag, or find the pod that creates the cgroups. If \
            scans hang, restart the server",
        page: None,
    },
    CheckDefinition {
        name: "ebpf",
        condition: "The eBPF map is full, or pods-api cannot pin it, as when another server has the pins. A \
            server without eBPF is `ok`. So is a node without a BPF file system, unless the server has \
            `--ebpf require`",
        harm: "Programs that read the map miss pods",
        repair: "Stop the second server, or find the pod that creates too many cgroups",
        page: Some("reference/bpf-map.md"),
    },
    CheckDefinition {
        name: "listener",
        condition: "The gRPC socket cannot be served, or the server has run out of file descriptors or \
            memory",
        harm: "Clients cannot connect",
        repair: "Stop a second server at the same path, or free the resource. pods-api keeps trying",
        page: None,
    },
    CheckDefinition {
        name: "kubernetes",
        condition: "The socket or a port of the Kubernetes API cannot be served, or pods-api may not review \
            tokens",
        harm: "Clients of that API cannot connect, or their tokens are refused",
        repair: "Stop the program that has the socket or the port. For a missing permission, apply the \
            chart again",
        page: None,
    },
    CheckDefinition {
        name: "transport",
        condition: "A worker thread has ended. A server that uses epoll or copies its lists is `ok`",
        harm: "gRPC clients get no answer",
        repair: "Restart the server, and report its log as a bug",
        page: None,
    },
    CheckDefinition {
        name: "seccomp",
        condition: "Never. It shows which filters apply to the server",
        harm: "None",
        repair: "If the server has no filter of its own, allow the call `seccomp` in the profile of its \
            container",
        page: Some("concepts/security.md#the-seccomp-filter"),
    },
    CheckDefinition {
        name: "decoding",
        condition: "A source has sent a pod that pods-api cannot decode",
        harm: "That pod is missing or outdated",
        repair: "Upgrade pods-api, or report the error as a bug",
        page: None,
    },
    CheckDefinition {
        name: "schema",
        condition: "A pod has a field of a newer Kubernetes than pods-api knows",
        harm: "JSON and field masks lack that field. Whole pods in protobuf have it",
        repair: "Upgrade pods-api",
        page: None,
    },
    CheckDefinition {
        name: "clock",
        condition: "The node's clock and the API server's differ by more than 30 s",
        harm: "The times of containers can be wrong, and valid tokens can be rejected in an outage",
        repair: "Check the time synchronisation of the node, the control plane and any proxy",
        page: None,
    },
    CheckDefinition {
        name: "dns",
        condition: "Lookups of the API server's name fail, and no known address connects",
        harm: "No new connection reaches the API server",
        repair: "Repair the name servers in `/etc/resolv.conf`",
        page: None,
    },
    CheckDefinition {
        name: "credentials",
        condition: "The credential plugin of a kubeconfig has run for more than 5 s",
        harm: "pods-api cannot reconnect its watch, so pods can be outdated",
        repair: "Run the plugin on the node to see what it waits for",
        page: None,
    },
    CheckDefinition {
        name: "rollout",
        condition: "The node has two server pods, and the new one crashes or does not become ready",
        harm: "The upgrade does not arrive. The old server continues",
        repair: "Read the log of the new pod, and correct the cause or roll back",
        page: Some("troubleshooting.md#podsapirolloutstalled"),
    },
    CheckDefinition {
        name: "speed",
        condition: "Never. It shows the latencies since the start",
        harm: "None",
        repair: "If it says that calls mostly wait for a CPU, raise the CPU request",
        page: Some("guides/monitor.md#latency"),
    },
    CheckDefinition {
        name: "log",
        condition: "Never. It appears if pods-api has dropped lines, because nothing has read its log",
        harm: "None",
        repair: "Check the program that collects the log",
        page: None,
    },
    CheckDefinition {
        name: "agents",
        condition: "With the proxy: a labelled pod was not injected, its host alias is broken, or the proxy \
            cannot use the API server",
        harm: "That agent bypasses pods-api, or some of its requests fail",
        repair: "Recreate the pod that the line names, or repair the API server",
        page: Some("proxy/troubleshooting.md#what-doctor-shows"),
    },
    CheckDefinition {
        name: "standby",
        condition: "With the proxy: its second pod is down, or cannot take over",
        harm: "If the server fails, labelled agents lose the Kubernetes API",
        repair: "Read the log of that pod, and check that the node has a free pod slot",
        page: Some("proxy/operation.md#the-standby"),
    },
    CheckDefinition {
        name: "server",
        condition: "With the proxy: the server is down, and the second pod serves in its place",
        harm: "gRPC clients have no server",
        repair: "Read the server's log",
        page: Some("troubleshooting.md#the-server-does-not-start"),
    },
    CheckDefinition {
        name: "cluster",
        condition: "With the proxy: some node has labelled pods but no server, or a server does not start",
        harm: "The labelled agents of that node can lose the Kubernetes API",
        repair: "Correct the chart's `nodeSelector`, `affinity` and `tolerations`, or repair that server",
        page: Some("proxy/troubleshooting.md#check-the-whole-cluster"),
    },
];
