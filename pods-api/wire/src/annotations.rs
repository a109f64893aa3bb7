//! The names of annotations that Kubernetes, its tools or this server set.

/// Where the kubelet has the pod from: `api`, `file` or `http`.
pub const CONFIG_SOURCE: &str = "kubernetes.io/config.source";
/// When the kubelet first saw the pod.
pub const CONFIG_SEEN: &str = "kubernetes.io/config.seen";
/// The UID that the kubelet gave to a static pod.
pub const CONFIG_HASH: &str = "kubernetes.io/config.hash";
/// Marks the mirror of a static pod in the API server. The value is the UID of the static pod.
pub const CONFIG_MIRROR: &str = "kubernetes.io/config.mirror";
/// Marks the bookmark that follows the initial events of a watch.
pub const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// Marks the last state of a deleted pod in watches of the documented service. The value is `true`.
pub(crate) const DELETED: &str = "pods-api/deleted";

/// The annotations in which deployment tools keep a copy of the object that they have applied.
pub const OBJECT_COPIES: [&str; 7] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "kapp.k14s.io/original",
    // kapp writes these two when it is asked to debug its copy.
    "kapp.k14s.io/original-diff",
    "kapp.k14s.io/original-diff-full",
    // kopf keeps the spec that an operator has last handled.
    "kopf.zalando.org/last-handled-configuration",
    "banzaicloud.com/last-applied",
    // Rancher's wrangler, which k3s and Fleet use, compresses its copy.
    "objectset.rio.cattle.io/applied",
];
