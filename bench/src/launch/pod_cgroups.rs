//! Cgroups with the paths of pods, in numbers that no container runtime here could create in time.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pods_api_testnode::cgroups;

/// A tree of cgroups. Dropping it kills its processes, and removes it.
pub(crate) struct PodCgroups(PathBuf);

impl PodCgroups {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self(cgroups::mount()?.join(format!("pods-bench-{}-pods", std::process::id()))))
    }

    /// Creates the cgroup of a container, or one below it.
    pub(crate) fn create(&self, pod: usize, below_pod: &str) -> anyhow::Result<PathBuf> {
        let path = self.0.join(format!("kubepods/pod{pod:032x}/{below_pod}"));
        fs::create_dir_all(&path).with_context(|| format!("creating the cgroup {}", path.display()))?;
        Ok(path)
    }
}

impl Drop for PodCgroups {
    fn drop(&mut self) {
        let _ = fs::write(self.0.join("cgroup.kill"), "1");
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.0.exists() && !remove(&self.0) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

fn remove(cgroup: &Path) -> bool {
    let children = fs::read_dir(cgroup).into_iter().flatten().flatten();
    children
        .filter(|child| child.file_type().is_ok_and(|kind| kind.is_dir()))
        .all(|child| remove(&child.path()))
        && fs::remove_dir(cgroup).is_ok()
}
