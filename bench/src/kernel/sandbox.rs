//! A cgroup with the path of a pod's container. The server assigns processes in it to that pod.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use pods_api_testnode::{NodeLock, cgroups, stop_child};

/// The cgroup of a pod with one container, in the hierarchy of cgroup v2. Dropping it removes the cgroup.
pub(super) struct SandboxCgroup {
    container: PathBuf,
    /// How many directories were created for it, the innermost first.
    created: usize,
    /// Prevents other processes from starting the main test node, whose kubelet would remove the cgroup.
    lock: Rc<NodeLock>,
}

/// A process in a pod. Dropping it ends the process.
pub(super) struct PodProcess(pub(super) Child);

impl Drop for PodProcess {
    fn drop(&mut self) {
        stop_child(&mut self.0, Duration::ZERO);
    }
}

impl SandboxCgroup {
    pub(super) fn create(uid: &str) -> anyhow::Result<Self> {
        Self::with_lock(uid, NodeLock::acquire()?.into())
    }

    /// Creates the cgroup of another pod. Drop it before this one.
    pub(super) fn sibling(&self, uid: &str) -> anyhow::Result<Self> {
        Self::with_lock(uid, self.lock.clone())
    }

    fn with_lock(uid: &str, lock: Rc<NodeLock>) -> anyhow::Result<Self> {
        let id = format!("{:b<64}", uid.replace('-', ""));
        let container = cgroups::mount()?.join(format!("kubepods/burstable/pod{uid}")).join(id);
        let missing = container.ancestors().take_while(|path| !path.exists()).count();
        std::fs::create_dir_all(&container)
            .with_context(|| format!("creating the cgroup {}", container.display()))?;
        Ok(Self { container, created: missing, lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.container
    }

    pub(super) fn container_id(&self) -> String {
        self.container.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Starts a process with its own mount namespace, as a runtime does.
    pub(super) fn start_process(&self) -> anyhow::Result<PodProcess> {
        let mut command = cgroups::command_in(self.path());
        Ok(PodProcess(
            command.args(["unshare", "--mount", "sleep", "infinity"]).stdin(Stdio::null()).spawn()?,
        ))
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
