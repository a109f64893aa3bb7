//! A cgroup with the path of a pod's container. The server assigns processes in it to that pod.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use pods_api_testnode::{NodeLock, cgroups};

const CONTAINER_ID: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

/// The cgroup of a pod with one container, in the hierarchy of cgroup v2. Dropping it removes the cgroup.
pub(super) struct SandboxCgroup {
    container: PathBuf,
    /// How many directories were created for it, the innermost first.
    created: usize,
    /// Prevents other processes from starting the main test node, whose kubelet would remove the cgroup.
    _lock: NodeLock,
}

impl SandboxCgroup {
    pub(super) fn create(uid: &str) -> anyhow::Result<Self> {
        let lock = NodeLock::acquire()?;
        let container = cgroups::mount()?.join(format!("kubepods/burstable/pod{uid}")).join(CONTAINER_ID);
        let missing = container.ancestors().take_while(|path| !path.exists()).count();
        std::fs::create_dir_all(&container)
            .with_context(|| format!("creating the cgroup {}", container.display()))?;
        Ok(Self { container, created: missing, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.container
    }

    pub(super) fn container_id(&self) -> String {
        CONTAINER_ID.to_owned()
    }
}

impl Drop for SandboxCgroup {
    fn drop(&mut self) {
        for path in self.container.ancestors().take(self.created) {
            // Fails if another program uses the directory.
            let _ = std::fs::remove_dir(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn created_directories_are_removed() {
        let uid = format!("bench-{}", std::process::id());
        let Ok(cgroup) = SandboxCgroup::create(&uid) else {
            assert!(!rustix::process::geteuid().is_root(), "root can create cgroups");
            return;
        };
        let path = cgroup.path().to_owned();
        assert!(path.join("cgroup.procs").exists());
        drop(cgroup);
        assert!(!path.parent().unwrap().exists());
    }
}
