//! Finds the container or the pod of a mount, network or PID namespace.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pods_api_core::cgroup::path::is_uid;
use pods_api_proto::podsapi::v1::Container;
use pods_api_proto::podsapi::v1::lookup_request::Key;

use super::container_stream::ContainerFeed;
use super::error::ClientError;
use super::processes::pods_in_network_namespace;

/// The directories in which container runtimes keep network namespaces. Usually they are the same directory.
const DIRECTORIES: [&str; 2] = ["/run/netns", "/var/run/netns"];

/// The pause between two searches, while the command waits for the pod.
const POLL: Duration = Duration::from_millis(250);

/// A namespace, by its inode or its file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LinuxNamespace {
    Mount(u64),
    Network(u64),
    Pid(u64),
    NetworkFile(PathBuf),
}

/// Why a namespace leads to no pod.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinuxNamespaceError {
    #[error(
        "cannot read {0}: {1}\nip netns lists the network namespaces; in a pod, mount the node's /run/netns"
    )]
    Unreadable(PathBuf, io::Error),
    #[error(
        "no running container has this namespace, or it is one of the node\nthe sandbox starts only after the CNI \
         plugins have run, so a plugin must use K8S_POD_UID. If your entry or access rule lacks the method watch, add it"
    )]
    NoPod,
    #[error("several pods have processes in this namespace; give one of their UIDs: {}", .0.join(" "))]
    SeveralPods(Vec<String>),
}

impl LinuxNamespace {
    /// Recognises a namespace as `readlink` prints it, the path of a network namespace, or a name as
    /// `ip netns` prints it. containerd uses the name `cni-UUID`. CRI-O uses only a UUID, which looks like
    /// the UID of a pod, so its namespaces need the path.
    pub(super) fn parse(word: &str) -> Option<Self> {
        match word.trim().strip_suffix(']').and_then(|word| word.split_once(":[")) {
            Some(("mnt", inode)) => inode.parse().ok().map(Self::Mount),
            Some(("net", inode)) => inode.parse().ok().map(Self::Network),
            Some(("pid", inode)) => inode.parse().ok().map(Self::Pid),
            _ if word.strip_prefix("cni-").is_some_and(is_uid) => {
                Some(Self::NetworkFile(Path::new(DIRECTORIES[0]).join(word)))
            }
            _ => DIRECTORIES
                .map(Path::new)
                .contains(&Path::new(word).parent()?)
                .then(|| Self::NetworkFile(word.into())),
        }
    }

    /// Returns the key of what the namespace identifies. Searches again until it finds that or `wait` is
    /// over.
    pub(super) async fn key(&self, containers: &ContainerFeed, wait: Duration) -> Result<Key, ClientError> {
        let start = Instant::now();
        loop {
            let found = self.find(&containers.running().await?);
            if found.is_ok() || start.elapsed() >= wait {
                return Ok(found?);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn find(&self, containers: &[Container]) -> Result<Key, LinuxNamespaceError> {
        let (inode, of): (_, fn(&Container) -> u64) = match *self {
            Self::Mount(inode) => (inode, |container| container.mount_namespace),
            Self::Network(inode) => (inode, |container| container.network_namespace),
            Self::Pid(inode) => (inode, |container| container.pid_namespace),
            Self::NetworkFile(ref path) => {
                let inode = inode_of(path)?;
                return match Self::Network(inode).find(containers) {
                    // `ip netns exec` moves a process that is not the first one of its container.
                    Err(LinuxNamespaceError::NoPod) => only_pod(pods_in_network_namespace(inode)),
                    found => found,
                };
            }
        };
        let members: Vec<_> =
            containers.iter().filter(|container| inode != 0 && of(container) == inode).collect();
        match members[..] {
            [only] if !matches!(self, Self::Network(_)) => Ok(Key::ContainerId(only.id.clone())),
            _ => only_pod(members.iter().map(|container| container.pod_uid.clone()).collect()),
        }
    }
}

fn only_pod(mut uids: BTreeSet<String>) -> Result<Key, LinuxNamespaceError> {
    if uids.len() > 1 {
        return Err(LinuxNamespaceError::SeveralPods(uids.into_iter().collect()));
    }
    uids.pop_first().map(Key::PodUid).ok_or(LinuxNamespaceError::NoPod)
}

/// Reads the inode of a namespace's file. In a pod with `hostPID`, such as that of the server, the first
/// process shows the files of the node.
fn inode_of(path: &Path) -> Result<u64, LinuxNamespaceError> {
    let on_node = Path::new("/proc/1/root/run/netns").join(path.file_name().unwrap_or_default());
    let status = path.metadata().or_else(|error| on_node.metadata().map_err(|_| error));
    status.map(|status| status.ino()).map_err(|error| LinuxNamespaceError::Unreadable(path.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_are_recognised_as_tools_print_them() {
        let name = "cni-0b1c2d3e-0000-4000-8000-0000000000a1";
        assert_eq!(
            LinuxNamespace::parse(name),
            Some(LinuxNamespace::NetworkFile(format!("/run/netns/{name}").into()))
        );
        assert!(LinuxNamespace::parse("/var/run/netns/x").is_some());
        assert_eq!(LinuxNamespace::parse("mnt:[4026532001]\n"), Some(LinuxNamespace::Mount(4_026_532_001)));
        for other in ["cni-plugin", "/run/netns", "net:[]", "socket:[7]", &name[4..]] {
            assert_eq!(LinuxNamespace::parse(other), None, "{other}");
        }
    }

    #[test]
    fn namespace_names_only_what_it_identifies() {
        let containers =
            [("a", "one", 1), ("b", "one", 2), ("c", "one", 2), ("d", "one", 3), ("e", "two", 3)].map(
                |(id, pod, inode)| {
                    let mut container = Container::default();
                    (container.id, container.pod_uid, container.pid_namespace) =
                        (id.into(), pod.into(), inode);
                    container
                },
            );
        let find = |namespace: LinuxNamespace| namespace.find(&containers);
        assert_eq!(find(LinuxNamespace::Pid(1)).unwrap(), Key::ContainerId("a".into()));
        assert_eq!(find(LinuxNamespace::Pid(2)).unwrap(), Key::PodUid("one".into()));
        assert!(matches!(find(LinuxNamespace::Pid(3)), Err(LinuxNamespaceError::SeveralPods(_))));
        assert!(matches!(find(LinuxNamespace::Mount(0)), Err(LinuxNamespaceError::NoPod)));
        assert!(matches!(
            find(LinuxNamespace::NetworkFile("/gone".into())),
            Err(LinuxNamespaceError::Unreadable(..))
        ));
    }
}
