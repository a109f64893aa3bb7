//! Finds the pod of a network namespace, by the cgroups of the processes in it.
//!
//! The client reads `/proc` itself, because the server does not track network namespaces.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::processes::{find_in_cgroups, processes};
use crate::source::kernel::is_uid;

/// The directories in which container runtimes keep network namespaces. Usually they are the same directory.
const DIRECTORIES: [&str; 2] = ["/run/netns", "/var/run/netns"];

/// The pause between two searches, while the command waits for the pod.
const POLL: Duration = Duration::from_millis(100);

/// The file of a network namespace.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NetworkNamespace(PathBuf);

/// Why a network namespace leads to no pod.
#[derive(Debug, thiserror::Error)]
pub(super) enum NetworkNamespaceError {
    #[error(
        "cannot read {0}: {1}\nip netns lists the network namespaces; in a pod, mount the node's /run/netns"
    )]
    Unreadable(PathBuf, io::Error),
    #[error(
        "no pod has a process in this network namespace\nthe sandbox starts only after the CNI plugins have run, so a \
         plugin must use K8S_POD_UID. Otherwise run this as root; a pod also needs hostPID"
    )]
    NoPod,
    #[error("several pods have processes in this network namespace; give one of their UIDs: {}", .0.join(" "))]
    SeveralPods(Vec<String>),
}

impl NetworkNamespace {
    /// Recognises the path of a network namespace, or a name as `ip netns` prints it. containerd uses the name
    /// `cni-UUID`. CRI-O uses only a UUID, which looks like the UID of a pod, so its namespaces need the path.
    pub(super) fn parse(word: &str) -> Option<Self> {
        if word.strip_prefix("cni-").is_some_and(is_uid) {
            return Some(Self(Path::new(DIRECTORIES[0]).join(word)));
        }
        let parent = Path::new(word).parent()?;
        DIRECTORIES.iter().any(|directory| parent == Path::new(directory)).then(|| Self(word.into()))
    }

    /// Returns the UID of the pod in this namespace. Searches again until it finds one or `wait` is over.
    pub(super) async fn pod_uid(&self, wait: Duration) -> Result<String, NetworkNamespaceError> {
        let start = Instant::now();
        loop {
            let found = self.find_pod();
            if found.is_ok() || start.elapsed() >= wait {
                return found;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn find_pod(&self) -> Result<String, NetworkNamespaceError> {
        let identity = |file: &Path| file.metadata().map(|status| (status.dev(), status.ino()));
        let namespace =
            identity(&self.0).map_err(|error| NetworkNamespaceError::Unreadable(self.0.clone(), error))?;
        let is_inside =
            |pid: &i32| identity(format!("/proc/{pid}/ns/net").as_ref()).is_ok_and(|own| own == namespace);
        let pod = |pid| find_in_cgroups(pid, |path| Some(path.uid.usual_uid()?.to_string()));
        let mut pods: BTreeSet<_> = processes().filter(is_inside).filter_map(pod).collect();
        if pods.len() > 1 {
            return Err(NetworkNamespaceError::SeveralPods(pods.into_iter().collect()));
        }
        pods.pop_first().ok_or(NetworkNamespaceError::NoPod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_the_names_of_containerd_are_recognised() {
        let name = "cni-7c0f6a52-0000-4000-8000-00000000c001";
        let file = |word| NetworkNamespace::parse(word).map(|namespace| namespace.0);
        assert_eq!(file(name), Some(Path::new("/run/netns").join(name)));
        assert_eq!(file("/var/run/netns/blue"), Some("/var/run/netns/blue".into()));
        assert_eq!([file("cni-node-7x2kq"), file("/run/netns"), file("netns/blue")], [None, None, None]);
    }

    #[tokio::test]
    async fn missing_file_and_file_without_processes_have_different_errors() {
        let directory = tempfile::tempdir().unwrap();
        let find = async |file: PathBuf| NetworkNamespace(file).pod_uid(POLL).await.unwrap_err();
        assert!(matches!(find(directory.path().join("gone")).await, NetworkNamespaceError::Unreadable(..)));
        assert!(matches!(find(directory.path().into()).await, NetworkNamespaceError::NoPod));
    }
}
