//! The keys by which a lookup finds a pod, and what each of them reveals.

use std::net::IpAddr;

use pods_api_wire::without_scheme;

use crate::pod::{CgroupId, Namespace, Pid, PodName};

/// The longest valid container ID and cgroup path.
const MAX_KEY_BYTES: usize = 4096;

/// The length of the UID that the kubelet gives to a static pod. A UID from the API server has 36 characters.
const STATIC_UID_CHARS: usize = 32;

/// What identifies the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupKey {
    /// The UID of the pod.
    Uid(String),
    /// The namespace and the name of the pod.
    Name(Namespace, PodName),
    /// An address that the pod has.
    Ip(IpAddr),
    /// The same, or else an address that the pod was the last to release.
    IpOrFormerOwner(IpAddr),
    /// The ID of a container or sandbox, or the beginning of one.
    Container(String),
    /// A process in the pod, with the ID that the caller sees.
    Process(Pid),
    /// The same, with an ID of which the caller says that it is the node's.
    NodeProcess(Pid),
    /// The path of a cgroup of the pod.
    CgroupPath(String),
    /// The kernel's ID of a cgroup of the pod.
    Cgroup(CgroupId),
}

/// Each constructor checks a value of a request. Its error is the rest of a sentence that begins with the
/// name of the field, which differs between the protocols.
impl LookupKey {
    /// An empty namespace means `default`.
    pub fn of_name(namespace: &str, name: &str) -> Result<Self, String> {
        if name.is_empty() {
            return Err("is empty".to_owned());
        }
        let namespace = if namespace.is_empty() { "default" } else { namespace };
        Ok(Self::Name(namespace.into(), name.into()))
    }

    pub fn of_address(text: &str) -> Result<Self, String> {
        let address: IpAddr = text.parse().map_err(|_| format!("{text:?} is not an IP address"))?;
        // Sockets for both versions of IP show `::ffff:10.0.0.7`.
        Ok(Self::Ip(address.to_canonical()))
    }

    pub fn of_container(id: &str) -> Result<Self, String> {
        bounded(without_scheme(id)).map(Self::Container)
    }

    pub fn of_process(number: i32) -> Result<Self, String> {
        let pid = Pid::new(number).map(Self::Process);
        pid.ok_or_else(|| format!("{number} is not a process ID; process IDs are greater than 0"))
    }

    pub fn of_cgroup_path(path: &str) -> Result<Self, String> {
        bounded(path).map(Self::CgroupPath)
    }

    pub fn of_cgroup(id: u64) -> Result<Self, String> {
        if id == 0 { Err("is 0".to_owned()) } else { Ok(Self::Cgroup(CgroupId(id))) }
    }
}

impl LookupKey {
    /// Applies the two parameters with which a caller accepts an answer that can name somebody else. Each has no
    /// effect on other kinds of keys.
    #[must_use]
    pub fn with_parameters(self, former_owner: bool, node_pid: bool) -> Self {
        match self {
            Self::Ip(ip) if former_owner => Self::IpOrFormerOwner(ip),
            Self::Process(pid) if node_pid => Self::NodeProcess(pid),
            key => key,
        }
    }

    /// The fields of a pod that a lookup by this key reveals. Every caller may use UIDs, as in GetPod.
    /// Processes and cgroups are not fields of a pod.
    pub(super) fn fields(&self) -> &'static [&'static str] {
        match self {
            Self::Uid(_)
            | Self::Process(_)
            | Self::NodeProcess(_)
            | Self::CgroupPath(_)
            | Self::Cgroup(_) => &[],
            Self::Name(..) => &["metadata.namespace", "metadata.name"],
            Self::Ip(_) | Self::IpOrFormerOwner(_) => &["status.podIPs"],
            Self::Container(_) => &["status.containerStatuses.containerID"],
        }
    }

    /// Whether this is a process. To find its pod, the server reads `/proc`, which can take milliseconds.
    #[must_use]
    pub(crate) fn is_process(&self) -> bool {
        matches!(self, Self::Process(_) | Self::NodeProcess(_))
    }

    /// Whether another pod can have the same key after this one.
    pub(super) fn is_reused(&self) -> bool {
        matches!(self, Self::Name(..) | Self::Ip(_) | Self::IpOrFormerOwner(_))
    }

    /// Describes the pod or container to find, for error messages.
    pub(super) fn subject(&self) -> String {
        match self {
            Self::Uid(uid) => format!("pod with UID {uid}"),
            Self::Name(namespace, name) => format!("pod {namespace}/{name}"),
            Self::Ip(ip) | Self::IpOrFormerOwner(ip) => format!("pod with IP {ip}"),
            Self::Container(id) => format!("container {id}"),
            Self::Process(pid) | Self::NodeProcess(pid) => format!("pod of process {pid}"),
            Self::CgroupPath(path) => format!("pod of cgroup path {path:?}"),
            Self::Cgroup(id) => format!("pod of cgroup {id}"),
        }
    }

    /// What to try if no pod has this key.
    pub(super) fn advice(&self) -> &'static str {
        match self {
            Self::Uid(uid) if uid.len() == STATIC_UID_CHARS => {
                "; if this is a static pod that has no sandbox yet, look up its name"
            }
            _ => "",
        }
    }
}

fn bounded(text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err("is empty".to_owned()),
        1..=MAX_KEY_BYTES => Ok(text.to_owned()),
        _ => Err("is too long".to_owned()),
    }
}
