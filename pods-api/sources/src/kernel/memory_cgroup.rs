//! Reads the memory limit of the server's own cgroup, with cgroup v1 or v2.
//!
//! The mounts are read once. The cgroup and its limits are read each time, because Kubernetes and systemd can
//! change them while the server runs. Any thread can do that: the files are in memory.

use std::fs;
use std::path::Path;

use super::hierarchy::Hierarchy;
use super::namespace::CgroupNamespace;

/// cgroup v1 shows a missing limit as a number near 2^63 that depends on the page size.
const UNLIMITED: u64 = 1 << 62;

/// The mounts in which the server's cgroup can be.
#[derive(Debug)]
pub struct MemoryCgroup {
    /// The mounts in which the paths of the server's cgroup namespace are valid.
    inside: Vec<Hierarchy>,
    /// The widest mount of cgroup v2. In a container, only this one shows the parents.
    whole: Option<Hierarchy>,
    namespace: CgroupNamespace,
}

/// A limit that applies to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CgroupLimit {
    pub bytes: u64,
    /// Whether it is the limit of a parent, which the server's own limit cannot raise.
    pub is_inherited: bool,
    /// Whether it is `memory.high`, beyond which the kernel stalls the process, and does not kill it.
    pub is_throttle: bool,
}

impl MemoryCgroup {
    pub fn of_this_process() -> Self {
        let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self::new(&mounts, CgroupNamespace::of_this_process())
    }

    fn new(mountinfo: &[u8], namespace: CgroupNamespace) -> Self {
        let whole = Hierarchy::of_mountinfo(mountinfo).into_iter().find(|hierarchy| hierarchy.is_v2);
        Self { inside: Hierarchy::inside_namespace(mountinfo), whole, namespace }
    }

    /// The lowest limit of the cgroup and its parents. `None` if there is none, or no mount shows it.
    pub fn limit(&self) -> Option<CgroupLimit> {
        self.limit_of(&fs::read_to_string("/proc/self/cgroup").ok()?)
    }

    /// The lowest limit at which the kernel kills the server.
    pub fn hard_limit(&self) -> Option<CgroupLimit> {
        self.hard_limit_of(&fs::read_to_string("/proc/self/cgroup").ok()?)
    }

    fn limit_of(&self, membership: &str) -> Option<CgroupLimit> {
        self.limits(membership).min()
    }

    fn hard_limit_of(&self, membership: &str) -> Option<CgroupLimit> {
        self.limits(membership).filter(|limit| !limit.is_throttle).min()
    }

    /// `membership` is the text of `/proc/self/cgroup`.
    fn limits(&self, membership: &str) -> impl Iterator<Item = CgroupLimit> {
        // The memory controller is in one hierarchy only.
        let limits = match path_in(membership, "memory") {
            Some(path) => self.v1_limits(path),
            None => path_in(membership, "").map(|path| self.v2_limits(path)).unwrap_or_default(),
        };
        limits.into_iter().filter(|limit| limit.bytes < UNLIMITED)
    }

    /// Returns the cgroup's own limit, and the lowest one of it and its parents, from each mount that shows
    /// them.
    fn v1_limits(&self, path: &str) -> Vec<CgroupLimit> {
        let mut limits = Vec::new();
        // The hierarchies of other controllers lack these files.
        for directory in self.inside.iter().filter_map(|hierarchy| hierarchy.directory_of(path)) {
            if let Some(bytes) = read_number(&directory.join("memory.limit_in_bytes"), "") {
                limits.push(CgroupLimit { bytes, is_inherited: false, is_throttle: false });
            }
            if let Some(bytes) = read_number(&directory.join("memory.stat"), "hierarchical_memory_limit ") {
                limits.push(CgroupLimit { bytes, is_inherited: true, is_throttle: false });
            }
        }
        limits
    }

    /// Returns the limits of the cgroup and its parents, from each mount that shows them. `path` is that in
    /// the server's cgroup namespace.
    fn v2_limits(&self, path: &str) -> Vec<CgroupLimit> {
        let mut limits = Vec::new();
        for hierarchy in self.inside.iter().filter(|hierarchy| hierarchy.is_v2) {
            add_v2_limits(&mut limits, hierarchy, path);
        }
        if let Some(whole) = &self.whole
            && let Some(absolute) = self.namespace.to_absolute(path)
        {
            add_v2_limits(&mut limits, whole, &absolute);
        }
        limits
    }
}

/// Adds the limits of a cgroup and of its parents up to the mount.
fn add_v2_limits(limits: &mut Vec<CgroupLimit>, hierarchy: &Hierarchy, path: &str) {
    let Some(own) = hierarchy.directory_of(path) else { return };
    for directory in own.ancestors().take_while(|directory| directory.starts_with(&hierarchy.mount)) {
        for (file, is_throttle) in [("memory.max", false), ("memory.high", true)] {
            // Without a limit, the file has the word `max`.
            if let Some(bytes) = read_number(&directory.join(file), "") {
                limits.push(CgroupLimit { bytes, is_inherited: directory != own, is_throttle });
            }
        }
    }
}

/// Returns the cgroup in the hierarchy of a v1 controller. That of cgroup v2 has the empty name.
fn path_in<'a>(membership: &'a str, controller: &str) -> Option<&'a str> {
    membership.lines().find_map(|line| {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(path)
    })
}

/// Returns the number after `prefix` in a line of a file.
fn read_number(file: &Path, prefix: &str) -> Option<u64> {
    fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const V1_UNLIMITED: u64 = 9_223_372_036_854_771_712;

    /// Mounts of cgroups in a temporary directory.
    struct Mounts {
        directory: TempDir,
        mountinfo: String,
        namespace: CgroupNamespace,
    }

    impl Mounts {
        /// Each mount has its root, its mount point, and its file system with source and options.
        fn new(mounts: &[(&str, &str, &str)]) -> Self {
            let directory = TempDir::new().unwrap();
            let line = |(root, point, kind): &(&str, &str, &str)| {
                format!("1 1 0:1 {root} {} rw - {kind}\n", directory.path().join(point).display())
            };
            Self {
                mountinfo: mounts.iter().map(line).collect(),
                directory,
                namespace: CgroupNamespace::default(),
            }
        }

        fn write(&self, file: &str, text: impl std::fmt::Display) {
            let file = self.directory.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{text}\n")).unwrap();
        }

        fn limit(&self, membership: &str) -> Option<(u64, bool)> {
            let limit =
                MemoryCgroup::new(self.mountinfo.as_bytes(), self.namespace.clone()).limit_of(membership);
            limit.map(|limit| (limit.bytes, limit.is_inherited))
        }
    }

    #[test]
    fn lowest_limit_on_the_way_to_the_root_counts_in_v2() {
        let mounts = Mounts::new(&[("/", "v2", "cgroup2 cgroup2 rw")]);
        mounts.write("memory.max", 1);
        for (top, own, expected) in [
            ("max", "max", None),
            ("max", "500", Some((500, false))),
            ("500", "500", Some((500, false))),
            ("400", "500", Some((400, true))),
            ("400", "max", Some((400, true))),
            ("", "nonsense", None),
        ] {
            mounts.write("v2/a/memory.max", top);
            mounts.write("v2/a/b/c:d/memory.max", own);
            assert_eq!(mounts.limit("0::/a/b/c:d\n"), expected, "{top} above {own}");
        }
        assert_eq!(mounts.limit(""), None);
    }

    #[test]
    fn memory_high_counts_if_it_is_lower() {
        let mounts = Mounts::new(&[("/", "v2", "cgroup2 cgroup2 rw")]);
        let cgroup = MemoryCgroup::new(mounts.mountinfo.as_bytes(), mounts.namespace.clone());
        mounts.write("v2/a/b/memory.max", 500);
        for (top, own, bytes, is_inherited, is_throttle) in [
            ("max", "max", 500, false, false),
            ("max", "500", 500, false, false),
            ("max", "400", 400, false, true),
            ("300", "400", 300, true, true),
        ] {
            mounts.write("v2/a/memory.high", top);
            mounts.write("v2/a/b/memory.high", own);
            let expected = CgroupLimit { bytes, is_inherited, is_throttle };
            assert_eq!(cgroup.limit_of("0::/a/b\n"), Some(expected), "{top} above {own}");
            assert_eq!(cgroup.hard_limit_of("0::/a/b\n").unwrap().bytes, 500, "{top} above {own}");
        }
    }

    #[test]
    fn container_finds_its_parents_in_the_mount_of_the_node() {
        let mut mounts =
            Mounts::new(&[("/", "own", "cgroup2 cgroup2 rw"), ("/../..", "host", "cgroup2 cgroup2 rw")]);
        mounts.write("own/memory.max", 500);
        mounts.write("host/pod/container/memory.max", 500);
        mounts.write("host/pod/memory.max", 400);
        assert_eq!(mounts.limit("0::/\n"), Some((500, false)), "the root of the namespace is unknown");
        mounts.namespace = CgroupNamespace::with_path("/pod/container", "/").unwrap();
        assert_eq!(mounts.limit("0::/\n"), Some((400, true)));
    }

    #[test]
    fn v1_shows_the_limit_of_parents_that_are_not_mounted() {
        let mounts = Mounts::new(&[
            ("/", "unified", "cgroup2 cgroup2 rw"),
            ("/pod/container", "memory", "cgroup cgroup rw,cpu,memory"),
        ]);
        for (own, lowest, expected) in [
            (V1_UNLIMITED, V1_UNLIMITED, None),
            (500, 500, Some((500, false))),
            (500, 400, Some((400, true))),
            (V1_UNLIMITED, 400, Some((400, true))),
        ] {
            mounts.write("memory/memory.limit_in_bytes", own);
            mounts.write("memory/memory.stat", format!("cache 7\nhierarchical_memory_limit {lowest}"));
            assert_eq!(mounts.limit("4:cpu,memory:/pod/container\n0::/\n"), expected, "{lowest} above {own}");
        }
    }
}
