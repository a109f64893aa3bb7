//! Scans a whole cgroup hierarchy. The `kernel` thread does so at the start, after events were lost, and regularly.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::cgroup_path::{CgroupRoot, PodPath, leads_to_pods};
use super::hierarchy::Hierarchy;
use super::node_user::NodeUser;
use crate::pod::CgroupId;

/// The maximum number of directories in a scan. A node has far fewer, but users can create any number of cgroups.
const MAX_DIRECTORIES: usize = 131_072;
/// The maximum number of cgroups of other users in a container. A container that runs systemd can have some.
const MAX_OF_CONTAINER: usize = 256;
/// The maximum depth of a scan.
const MAX_DEPTH: usize = 64;

/// A cgroup of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundCgroup {
    pub(super) id: CgroupId,
    /// The path in the hierarchy.
    pub(super) path: String,
}

/// The result of a scan.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// All cgroups of pods. Parents precede their children.
    pub(super) cgroups: Vec<FoundCgroup>,
    /// The directories in which the cgroups of pods are created, and those above them.
    pub(super) above_pods: BTreeSet<PathBuf>,
    /// The first part of the hierarchy that could not be read, and the reason. `None` if the scan is complete.
    pub(super) missing: Option<String>,
}

/// The directory of a cgroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) id: CgroupId,
    /// The user who can create cgroups in it.
    pub(super) owner: u32,
}

impl Directory {
    pub(super) fn at(path: PathBuf) -> io::Result<Self> {
        let metadata = std::fs::symlink_metadata(&path)?;
        Ok(Self { path, id: CgroupId(metadata.ino()), owner: metadata.uid() })
    }
}

/// Scans a hierarchy. Skips directories that belong to other users, except in containers. Skips directories that are
/// removed during the scan.
///
/// Fails only if the mount itself cannot be read.
pub(super) fn scan(hierarchy: &Hierarchy, root: &CgroupRoot) -> io::Result<Scan> {
    std::fs::read_dir(&hierarchy.mount)?;
    let node_user = NodeUser::of(hierarchy, root);
    let mut scan = Scan::default();
    let mut directories = vec![(hierarchy.mount.clone(), 0)];
    let mut count = 0;
    // For each container, the number of its cgroups that belong to other users.
    let mut of_containers = HashMap::<String, usize>::new();
    while let Some((directory, depth)) = directories.pop() {
        count += 1;
        if count > MAX_DIRECTORIES || depth > MAX_DEPTH {
            let reason = "there are too many cgroups, or they are nested too deeply";
            scan.missing.get_or_insert_with(|| reason.to_owned());
            continue;
        }
        let children = match children(&directory) {
            Ok(children) => children,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => {
                scan.missing.get_or_insert_with(|| format!("{}: {error}", directory.display()));
                continue;
            }
        };
        for child in children {
            // `None` if the path is not UTF-8. Then it names no pod.
            let path = hierarchy.path_of(&child.path);
            let pod = path.as_deref().and_then(|path| PodPath::parse(path, root));
            if !node_user.controls(child.owner) {
                let Some(container) = pod.as_ref().and_then(|pod| pod.container) else { continue };
                let of_container = of_containers.entry(container.to_owned()).or_default();
                *of_container += 1;
                if *of_container > MAX_OF_CONTAINER {
                    continue;
                }
            }
            let is_of_pod = pod.is_some();
            if let Some(path) = path {
                if is_of_pod {
                    scan.cgroups.push(FoundCgroup { id: child.id, path });
                } else if leads_to_pods(&path, root) {
                    add_with_parents(&mut scan.above_pods, &child.path, &hierarchy.mount);
                }
            }
            directories.push((child.path, depth + 1));
        }
    }
    Ok(scan)
}

/// Returns the directories in a directory.
pub(super) fn children(directory: &Path) -> io::Result<Vec<Directory>> {
    let mut children = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            continue;
        }
        match Directory::at(entry.path()) {
            Ok(child) => children.push(child),
            // The directory was removed after it was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(children)
}

/// Adds a directory and those above it, up to the mount.
fn add_with_parents(above_pods: &mut BTreeSet<PathBuf>, directory: &Path, mount: &Path) {
    for directory in directory.ancestors().take_while(|ancestor| ancestor.starts_with(mount)) {
        if !above_pods.insert(directory.to_owned()) {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::testing::cannot_run;

    /// Creates a directory tree, which the tests use like a mounted hierarchy.
    fn tree(directories: &[&str]) -> (tempfile::TempDir, Hierarchy) {
        let directory = tempfile::tempdir().unwrap();
        for path in directories {
            std::fs::create_dir_all(directory.path().join(path)).unwrap();
        }
        std::fs::write(directory.path().join("cgroup.procs"), "").unwrap();
        let hierarchy =
            Hierarchy { mount: directory.path().to_owned(), mounted_path: String::new(), is_v2: true };
        (directory, hierarchy)
    }

    #[test]
    fn every_cgroup_of_a_pod_is_found_with_its_id() {
        let (directory, hierarchy) = tree(&[
            "kubepods/burstable/podx/c1/below",
            "kubepods/besteffort",
            "kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pody.slice/crio-c2.scope",
            "system.slice/sshd.service",
        ]);
        let scan = scan(&hierarchy, &CgroupRoot::default()).unwrap();
        let mut paths: Vec<_> = scan.cgroups.iter().map(|found| found.path.as_str()).collect();
        paths.sort_unstable();
        let expected = [
            "/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pody.slice",
            "/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-pody.slice/crio-c2.scope",
            "/kubepods/burstable/podx",
            "/kubepods/burstable/podx/c1",
            "/kubepods/burstable/podx/c1/below",
        ];
        assert_eq!(paths, expected);
        for found in &scan.cgroups {
            assert_eq!(found.id, Directory::at(directory.path().join(&found.path[1..])).unwrap().id);
        }
        let above: Vec<_> = scan.above_pods.iter().filter_map(|path| hierarchy.path_of(path)).collect();
        let expected = [
            "",
            "/kubelet.slice",
            "/kubelet.slice/kubelet-kubepods.slice",
            "/kubepods",
            "/kubepods/besteffort",
            "/kubepods/burstable",
        ];
        assert_eq!(above, expected);
        assert_eq!(scan.missing, None);
    }

    #[test]
    fn directory_that_cannot_be_read_is_reported() {
        let (directory, hierarchy) = tree(&["kubepods/podx/c1"]);
        // Not even root can read a path that is too long for the kernel. It must be created step by step.
        let name = "d".repeat(250);
        let mut parent = std::fs::File::open(directory.path()).unwrap();
        for _ in 0..20 {
            rustix::fs::mkdirat(&parent, &name, Mode::RWXU).unwrap();
            parent = rustix::fs::openat(&parent, &name, OFlags::DIRECTORY, Mode::empty()).unwrap().into();
        }
        let scan = scan(&hierarchy, &CgroupRoot::default()).unwrap();
        assert_eq!(scan.cgroups.len(), 2, "the rest is read");
        assert!(scan.missing.unwrap().contains("name too long"));
    }

    #[test]
    fn only_pods_below_the_cgroup_root_are_found() {
        let (_directory, hierarchy) = tree(&["kubepods/podouter/n/kubepods/podinner", "kubepods/podother"]);
        let scan = scan(&hierarchy, &CgroupRoot::new("/kubepods/podouter/n")).unwrap();
        let paths: Vec<_> = scan.cgroups.iter().map(|found| found.path.as_str()).collect();
        assert_eq!(paths, ["/kubepods/podouter/n/kubepods/podinner"]);
    }

    #[test]
    fn cgroups_of_other_users_are_not_read() {
        if !rustix::process::geteuid().is_root() {
            return cannot_run("not root, so that no directory can be another user's");
        }
        let (directory, hierarchy) =
            tree(&["kubepods/podx/c1", "kubepods/podx/c2", "system.slice/a.service"]);
        let give =
            |path: &str| std::os::unix::fs::chown(directory.path().join(path), Some(1000), None).unwrap();
        // A container and a service that can create cgroups below their own.
        for owned in ["kubepods/podx/c1", "system.slice/a.service"] {
            give(owned);
            for number in 0..MAX_OF_CONTAINER + 10 {
                let path = format!("{owned}/kubepods-{number}");
                std::fs::create_dir(directory.path().join(&path)).unwrap();
                give(&path);
            }
        }
        for forged in ["system.slice/a.service/kubepods", "system.slice/a.service/kubepods/pody"] {
            std::fs::create_dir(directory.path().join(forged)).unwrap();
            give(forged);
        }
        let scan = scan(&hierarchy, &CgroupRoot::default()).unwrap();
        let of_container = scan.cgroups.iter().filter(|found| found.path.starts_with("/kubepods/podx/c1"));
        assert_eq!(of_container.count(), MAX_OF_CONTAINER);
        assert_eq!(scan.cgroups.len(), 2 + MAX_OF_CONTAINER, "the pod and its other container, nothing else");
        assert_eq!((scan.above_pods.len(), scan.missing), (2, None));
        // The same user runs the node.
        let root = CgroupRoot::new("/system.slice/a.service");
        let scan = super::scan(&hierarchy, &root).unwrap();
        assert!(scan.cgroups.iter().any(|found| found.path.ends_with("pody")));
    }

    #[test]
    fn missing_hierarchy_is_an_error() {
        let hierarchy =
            Hierarchy { mount: "/no/such/mount".into(), mounted_path: String::new(), is_v2: true };
        assert!(scan(&hierarchy, &CgroupRoot::default()).is_err());
    }
}
