//! Converts cgroup paths from the server's cgroup namespace to paths in the whole hierarchy.
//!
//! In a container, the server usually has a cgroup namespace of its own. Then it sees all paths relative to
//! the root of this namespace, for example `/../../kubepods-podX.slice/…` for another pod. To convert them,
//! the server needs the path of the root, which no file contains. If the node's hierarchy is mounted into the
//! container, the server can search it for the cgroup of its own process. It does so once, at the start.

use std::fs;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use super::hierarchy::Hierarchy;
use super::scan::children;

/// The inode of the initial cgroup namespace (PROC_CGROUP_INIT_INO), in which paths begin at the root of the
/// hierarchy.
const INITIAL_NAMESPACE: u64 = 0xEFFF_FFFB;

/// The maximum number of directories that are searched. A node has a few for each container and service.
const MAX_DIRECTORIES: usize = 100_000;

/// A cgroup namespace. The cgroup2 paths in `/proc/PID/cgroup` are relative to its root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CgroupNamespace {
    root: PathBuf,
}

impl Default for CgroupNamespace {
    /// The initial namespace.
    fn default() -> Self {
        Self { root: "/".into() }
    }
}

impl CgroupNamespace {
    /// Finds the namespace of this process. If its root cannot be found, returns the initial namespace. Then
    /// paths that begin with `/..` cannot be converted.
    pub(super) fn of_this_process() -> Self {
        let is_initial =
            rustix::fs::stat("/proc/self/ns/cgroup").is_ok_and(|status| status.st_ino == INITIAL_NAMESPACE);
        if is_initial {
            return Self::default();
        }
        // The search can take a while on a dense node, and its result does not change.
        static FOUND: OnceLock<CgroupNamespace> = OnceLock::new();
        FOUND.get_or_init(|| Self::find().unwrap_or_default()).clone()
    }

    /// Compares the path of this process's cgroup in the mounted hierarchy with that in its namespace.
    fn find() -> Option<Self> {
        let hierarchy = Hierarchy::cgroup2()?;
        let own = directory_of(std::process::id(), &hierarchy.mount)?;
        let text = fs::read_to_string("/proc/self/cgroup").ok()?;
        let relative = text.lines().find_map(|line| line.strip_prefix("0::"))?;
        Self::with_path(&hierarchy.path_of(&own)?, relative)
    }

    /// Returns the namespace in which a cgroup has the path `relative`.
    pub(super) fn with_path(absolute: &str, relative: &str) -> Option<Self> {
        let root = absolute.strip_suffix(relative.trim_end_matches('/'))?;
        Some(Self { root: Path::new("/").join(root) })
    }

    /// Converts a path in this namespace to one in the whole hierarchy. Returns `None` if the path has too
    /// many `..`.
    pub(super) fn to_absolute(&self, path: &str) -> Option<String> {
        let mut absolute = self.root.clone();
        for component in Path::new(path).components() {
            match component {
                Component::ParentDir => absolute = absolute.parent()?.to_owned(),
                Component::Normal(name) => absolute.push(name),
                _ => {}
            }
        }
        absolute.into_os_string().into_string().ok()
    }
}

/// Finds the cgroup that contains the process, in or below the directory `top`.
fn directory_of(process: u32, top: &Path) -> Option<PathBuf> {
    let wanted = process.to_string();
    let mut waiting = vec![top.to_owned()];
    for _ in 0..MAX_DIRECTORIES {
        let directory = waiting.pop()?;
        // The file of a threaded cgroup cannot be read. Its processes are listed in the cgroup above.
        let processes = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        if processes.lines().any(|line| line == wanted) {
            return Some(directory);
        }
        waiting.extend(children(&directory).unwrap_or_default().into_iter().map(|child| child.path));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_a_container_are_converted() {
        let inside =
            CgroupNamespace::with_path("/kubepods.slice/kubepods-podx.slice/cri-containerd-a.scope", "/")
                .unwrap();
        for (relative, absolute) in [
            ("/", "/kubepods.slice/kubepods-podx.slice/cri-containerd-a.scope"),
            ("/init", "/kubepods.slice/kubepods-podx.slice/cri-containerd-a.scope/init"),
            ("/../cri-containerd-b.scope", "/kubepods.slice/kubepods-podx.slice/cri-containerd-b.scope"),
            ("/../../kubepods-pody.slice/c", "/kubepods.slice/kubepods-pody.slice/c"),
            ("/../../../system.slice", "/system.slice"),
        ] {
            assert_eq!(inside.to_absolute(relative).as_deref(), Some(absolute), "{relative}");
        }
        assert_eq!(inside.to_absolute("/../../../../x"), None, "above the top");
    }

    #[test]
    fn root_is_the_absolute_path_without_the_relative_one() {
        assert_eq!(CgroupNamespace::with_path("/a/b/init", "/init"), CgroupNamespace::with_path("/a/b", "/"));
        assert_eq!(
            CgroupNamespace::with_path("/system.slice/agent", "/system.slice/agent"),
            Some(CgroupNamespace::default())
        );
        assert_eq!(CgroupNamespace::with_path("/a/b", "/c"), None);
        assert_eq!(CgroupNamespace::with_path("/a", "/b/a"), None);
    }

    #[test]
    fn paths_in_the_initial_namespace_are_not_changed() {
        let top = CgroupNamespace::default();
        assert_eq!(top.to_absolute("/kubepods/podx/c").as_deref(), Some("/kubepods/podx/c"));
        assert_eq!(top.to_absolute("/../kubepods/podx/c"), None);
    }
}
