//! Finds the mounted cgroup hierarchies. A node has cgroup v2, v1 or both.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// The v1 controllers whose hierarchies are searched for pods, in this order. Not every controller has a path
/// for each pod.
pub(super) const V1_CONTROLLERS: [&str; 4] = ["cpu", "memory", "pids", "name=systemd"];

/// A mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hierarchy {
    /// Where it is mounted.
    pub(super) mount: PathBuf,
    /// The path of the mounted directory in the hierarchy. Empty if the whole hierarchy is mounted.
    pub(super) mounted_path: String,
    /// Whether this is cgroup2. Only there, eBPF programs can get the IDs of cgroups, and `cgroup.events`
    /// exists.
    pub(super) is_v2: bool,
}

impl Hierarchy {
    /// Returns the mounted hierarchies: cgroup2 first, then v1 in the order of [`V1_CONTROLLERS`].
    pub(super) fn mounted() -> io::Result<Vec<Self>> {
        Ok(Self::of_mountinfo(&std::fs::read("/proc/self/mountinfo")?))
    }

    /// Returns the cgroup2 hierarchy, if it is mounted.
    pub(super) fn cgroup2() -> Option<Self> {
        Self::mounted().ok()?.into_iter().find(|hierarchy| hierarchy.is_v2)
    }

    /// Returns each mount that begins at or below the root of the server's cgroup namespace.
    pub(super) fn inside_namespace(mountinfo: &[u8]) -> Vec<Self> {
        let found = mountinfo.split(|byte| *byte == b'\n').filter_map(Self::of_line);
        found.filter(|(rank, _)| rank.levels_above.0 == 0).map(|(_, hierarchy)| hierarchy).collect()
    }

    pub(super) fn of_mountinfo(text: &[u8]) -> Vec<Self> {
        let mut found: Vec<_> = text.split(|byte| *byte == b'\n').filter_map(Self::of_line).collect();
        found.sort_by_key(|(rank, _)| *rank);
        // If a hierarchy is mounted several times, keep the mount that shows most of it.
        found.dedup_by_key(|(rank, _)| rank.kind);
        found.into_iter().map(|(_, hierarchy)| hierarchy).collect()
    }

    /// Parses a line of mountinfo (proc_pid_mountinfo(5)). Returns the mounted cgroup hierarchy, and a rank
    /// by which the caller chooses among several mounts. Returns `None` unless the line is a mount of a
    /// hierarchy in which pods are searched.
    fn of_line(line: &[u8]) -> Option<(Rank, Self)> {
        let line = String::from_utf8_lossy(line);
        let (mount, file_system) = line.split_once(" - ")?;
        // The mounted directory and the mount point follow the two IDs and the device.
        let mut fields = mount.split(' ').skip(3);
        let root = fields.next()?;
        let point = fields.next()?;
        let kind = kind_of(file_system)?;

        // `root` is the cgroup that is mounted. In a cgroup namespace, it can be above the namespace's root,
        // and is then written as, for example, `/../..`. That hides its name, so it gets the empty path, like
        // the top of the hierarchy.
        let levels_above = root.split('/').filter(|part| *part == "..").count();
        let mounted_path = if levels_above > 0 { "" } else { root.trim_end_matches('/') };

        let rank = Rank {
            kind,
            levels_above: Reverse(levels_above),
            path_bytes: mounted_path.len(),
            point_bytes: point.len(),
        };
        let hierarchy = Self {
            mount: unescape(point)?,
            mounted_path: mounted_path.to_owned(),
            is_v2: kind == HierarchyKind::V2,
        };
        Some((rank, hierarchy))
    }

    /// Returns the path in the hierarchy of a directory. `None` if the directory is not below the mount.
    pub(super) fn path_of(&self, directory: &Path) -> Option<String> {
        let below = directory.strip_prefix(&self.mount).ok()?.to_str()?;
        let separator = if below.is_empty() { "" } else { "/" };
        Some(format!("{}{separator}{below}", self.mounted_path))
    }

    /// Returns the directory of a path in the hierarchy. `None` if the path is not below the mounted
    /// directory.
    pub(super) fn directory_of(&self, path: &str) -> Option<PathBuf> {
        let below = path.strip_prefix(&*self.mounted_path)?;
        let is_at_component = below.is_empty() || below.starts_with('/');
        if !is_at_component {
            return None;
        }
        Some(self.mount.join(below.trim_start_matches('/')))
    }
}

/// The order of preference among mounts. The lowest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    kind: HierarchyKind,
    /// How many levels the mounted directory is above the root of the server's cgroup namespace.
    levels_above: Reverse<usize>,
    path_bytes: usize,
    point_bytes: usize,
}

/// The hierarchies in which pods are searched, in the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HierarchyKind {
    V2,
    /// Has the position of its first controller in [`V1_CONTROLLERS`].
    V1(usize),
}

/// Parses the end of a line of mountinfo: the type of the file system, its source and its options.
fn kind_of(file_system: &str) -> Option<HierarchyKind> {
    let mut fields = file_system.split(' ');
    match fields.next()? {
        "cgroup2" => Some(HierarchyKind::V2),
        "cgroup" => {
            let options = fields.nth(1)?;
            let is_mounted = |controller: &str| options.split(',').any(|option| option == controller);
            V1_CONTROLLERS.into_iter().position(is_mounted).map(HierarchyKind::V1)
        }
        _ => None,
    }
}

/// Whether no mounted hierarchy has a cgroup with this path. False if no mount could show it.
pub fn is_cgroup_missing(path: &str) -> bool {
    let hierarchies = Hierarchy::mounted().unwrap_or_default();
    let directories: Vec<_> =
        hierarchies.iter().filter_map(|hierarchy| hierarchy.directory_of(path)).collect();
    !directories.is_empty() && directories.iter().all(|directory| matches!(directory.try_exists(), Ok(false)))
}

/// Decodes the octal escapes of mountinfo. Each backslash begins one, because the kernel escapes backslashes,
/// too.
fn unescape(text: &str) -> Option<PathBuf> {
    let mut parts = text.split('\\');
    let mut path = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        path.push(u8::from_str_radix(digits, 8).ok()?);
        path.extend(rest.as_bytes());
    }
    Some(OsString::from_vec(path).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mounts(text: &str) -> Vec<(String, String, bool)> {
        let of = |hierarchy: Hierarchy| {
            (hierarchy.mount.to_str().unwrap().to_owned(), hierarchy.mounted_path, hierarchy.is_v2)
        };
        Hierarchy::of_mountinfo(text.as_bytes()).into_iter().map(of).collect()
    }

    fn mount(point: &str, mounted_path: &str, is_v2: bool) -> (String, String, bool) {
        (point.to_owned(), mounted_path.to_owned(), is_v2)
    }

    #[test]
    fn cgroup2_precedes_the_v1_controllers() {
        // Cgroup v2, both versions, and cgroup v1.
        let v2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(mounts(v2), [mount("/sys/fs/cgroup", "", true)]);
        let hybrid = "31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
32 30 0:28 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd
33 30 0:29 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids
34 30 0:30 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
35 30 0:31 / /sys/fs/cgroup/freezer rw - cgroup cgroup rw,freezer\n";
        let expected = [
            mount("/sys/fs/cgroup/unified", "", true),
            mount("/sys/fs/cgroup/cpu,cpuacct", "", false),
            mount("/sys/fs/cgroup/pids", "", false),
            mount("/sys/fs/cgroup/systemd", "", false),
        ];
        assert_eq!(mounts(hybrid), expected);
        let v1: String = hybrid.lines().skip(1).map(|line| format!("{line}\n")).collect();
        assert_eq!(mounts(&v1), expected[1..]);
        assert_eq!(mounts("22 1 8:1 / / rw - ext4 /dev/root rw\nnonsense\n"), []);
    }

    #[test]
    fn mount_that_shows_most_of_a_hierarchy_is_taken() {
        // A container with a private cgroup namespace, into which the node's hierarchy is mounted.
        let text = "40 39 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw
41 39 0:26 /../../.. /host/sys/fs/cgroup ro - cgroup2 cgroup2 rw
42 39 0:26 /../.. /other ro - cgroup2 cgroup2 rw\n";
        assert_eq!(mounts(text), [mount("/host/sys/fs/cgroup", "", true)]);
        let text = "43 39 0:26 /kubelet /a\\040b rw - cgroup2 cgroup2 rw\n";
        assert_eq!(mounts(text), [mount("/a b", "/kubelet", true)]);
    }

    #[test]
    fn path_in_the_hierarchy_counts_from_its_root() {
        let hierarchy = Hierarchy { mount: "/cg".into(), mounted_path: "/kubelet".into(), is_v2: true };
        assert_eq!(
            hierarchy.path_of(Path::new("/cg/kubepods/podx")).as_deref(),
            Some("/kubelet/kubepods/podx")
        );
        assert_eq!(hierarchy.path_of(Path::new("/cg")).as_deref(), Some("/kubelet"));
        assert_eq!(hierarchy.path_of(Path::new("/other")), None);
        assert_eq!(hierarchy.directory_of("/kubelet/kubepods").as_deref(), Some(Path::new("/cg/kubepods")));
        assert_eq!(hierarchy.directory_of("/kubelet.slice"), None);
    }
}
