//! Scans a whole cgroup hierarchy. The `kernel` thread does so at the start, after events were lost, and
//! regularly.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use pods_api_core::cgroup::path::{CgroupRoot, PodPath, leads_to_pods};
use pods_api_core::pod::CgroupId;
use rustix::io::Errno;

use super::hierarchy::Hierarchy;
use super::node_user::NodeUser;

/// The maximum number of directories in a scan. A node has far fewer, but users can create any number of
/// cgroups.
const MAX_DIRECTORIES: usize = 131_072;
/// The maximum number of cgroups that are read below a container, and directly below a pod. A container can
/// create any number.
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
    /// The cgroups outside of pods. Of those below a cgroup of another user, it has only the first ones.
    pub(super) host_cgroups: BTreeSet<CgroupId>,
    /// The first part of the hierarchy that could not be read, and the reason. `None` if the scan is
    /// complete.
    pub(super) missing: Option<String>,
}

/// A scan in progress.
struct Scanner<'a> {
    hierarchy: &'a Hierarchy,
    root: &'a CgroupRoot,
    node_user: NodeUser,
    /// Called after each small step.
    pause: &'a mut dyn FnMut(),
    scan: Scan,
}

impl Scanner<'_> {
    /// Reads the directories from the mount down, as far as the limits allow, and adds their cgroups.
    fn walk(&mut self) {
        let mut unread = vec![(self.hierarchy.mount.clone(), 0)];
        let mut count = 0;
        while let Some((directory, depth)) = unread.pop() {
            count += 1;
            if count > MAX_DIRECTORIES || depth > MAX_DEPTH {
                let reason = "there are too many cgroups, or they are nested too deeply";
                self.scan.missing.get_or_insert_with(|| reason.to_owned());
                continue;
            }

            for child in self.read_directory(&directory) {
                (self.pause)();
                let must_read = self.add(&child);
                if must_read {
                    unread.push((child.path, depth + 1));
                }
            }
        }
    }

    /// Returns the cgroups in a directory outside of pods. Empty if it was removed or cannot be read.
    fn read_directory(&mut self, directory: &Path) -> Vec<Directory> {
        let error = match children(directory) {
            Ok(children) => return children,
            Err(error) => error,
        };
        let was_removed = matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NODEV));
        if !was_removed {
            self.note_unreadable(directory, &error);
        }
        Vec::new()
    }

    /// Adds a cgroup to the scan, as one of a pod or as one of the host. Its parent belongs to no pod.
    ///
    /// Returns whether the caller must go on to the children of this cgroup. That is not needed for the
    /// cgroup of a pod, or for one that another user owns, because this function adds what is below those
    /// itself.
    fn add(&mut self, cgroup: &Directory) -> bool {
        // `None` if the path is not UTF-8. Then it names no pod.
        let path = self.hierarchy.path_of(&cgroup.path);
        // Whether the owner is root or the user who runs the node. Other users can create cgroups with any
        // name.
        let is_of_node = self.node_user.controls(cgroup.owner);

        if let Some(path) = &path
            && let Some(pod) = PodPath::parse(path, self.root)
        {
            let added = match pod.container {
                // In one layout of cgroups, a single name has both the pod and the container. Any user can
                // own the cgroup of a container.
                Some(_) => self.add_container(cgroup),
                None if is_of_node => self.add_pod(cgroup),
                // Another user has created a cgroup with the name of a pod. Ignore it.
                None => Ok(()),
            };
            if let Err(error) = added {
                self.note_unreadable(&cgroup.path, &error);
            }
            return false;
        }

        self.scan.host_cgroups.insert(cgroup.id);
        if !is_of_node {
            if self.scan.host_cgroups.len() < MAX_DIRECTORIES {
                self.add_of_user(&cgroup.path);
            }
            return false;
        }

        // Remember the directories in which new pods can appear, so that inotify can watch them.
        if path.is_some_and(|path| leads_to_pods(&path, self.root)) {
            add_with_parents(&mut self.scan.above_pods, &cgroup.path, &self.hierarchy.mount);
        }
        true
    }

    /// Adds the cgroup of a pod and those below it.
    fn add_pod(&mut self, pod: &Directory) -> io::Result<()> {
        (self.pause)();
        self.push(pod);
        for container in first_children(&pod.path, MAX_OF_CONTAINER)? {
            self.add_container(&container)?;
        }
        Ok(())
    }

    /// Adds the cgroup of a container and those below it.
    fn add_container(&mut self, container: &Directory) -> io::Result<()> {
        (self.pause)();
        self.push(container);
        for nested in descendants(&container.path)? {
            self.push(&nested);
        }
        Ok(())
    }

    /// Adds one cgroup to those of pods, unless its path is not UTF-8.
    fn push(&mut self, cgroup: &Directory) {
        if let Some(path) = self.hierarchy.path_of(&cgroup.path) {
            self.scan.cgroups.push(FoundCgroup { id: cgroup.id, path });
        }
    }

    /// Adds the cgroups below one of another user, who can create any number of them.
    fn add_of_user(&mut self, directory: &Path) {
        for cgroup in descendants(directory).unwrap_or_default() {
            let path = self.hierarchy.path_of(&cgroup.path);
            let names_pod = path.is_some_and(|path| PodPath::parse(&path, self.root).is_some());
            if !names_pod {
                self.scan.host_cgroups.insert(cgroup.id);
            }
        }
    }

    /// Records that the scan is incomplete, unless it has a reason for that already.
    fn note_unreadable(&mut self, directory: &Path, error: &io::Error) {
        self.scan.missing.get_or_insert_with(|| format!("{}: {error}", directory.display()));
    }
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

/// Scans a hierarchy. Finds no pods in directories that belong to other users. Skips directories that are
/// removed during the scan.
///
/// Fails only if the mount itself cannot be read.
pub(super) fn scan(hierarchy: &Hierarchy, root: &CgroupRoot) -> io::Result<Scan> {
    scan_with_pauses(hierarchy, root, &mut || ())
}

/// Like [`scan`], but calls `pause` after each small step.
pub(super) fn scan_with_pauses(
    hierarchy: &Hierarchy,
    root: &CgroupRoot,
    pause: &mut dyn FnMut(),
) -> io::Result<Scan> {
    // The walk would only note an unreadable mount as missing.
    std::fs::read_dir(&hierarchy.mount)?;
    let node_user = NodeUser::of(hierarchy, root);
    let mut scan = Scan::default();
    scan.host_cgroups.insert(Directory::at(hierarchy.mount.clone())?.id);

    let mut scanner = Scanner { hierarchy, root, node_user, pause, scan };
    scanner.walk();
    Ok(scanner.scan)
}

/// Returns the cgroups below that of a container, the highest first, as far as the limits allow.
pub(super) fn descendants(container: &Path) -> io::Result<Vec<Directory>> {
    let mut found = Vec::new();
    let mut unread = VecDeque::from([(container.to_owned(), 0)]);
    while let Some((directory, depth)) = unread.pop_front() {
        if depth >= MAX_DEPTH {
            break;
        }
        let children = first_children(&directory, MAX_OF_CONTAINER - found.len())?;
        unread.extend(children.iter().map(|child| (child.path.clone(), depth + 1)));
        found.extend(children);
    }
    Ok(found)
}

/// Returns up to `limit` directories in a directory of a pod. What the pod itself can cause is no error: a
/// removal, a path that is too long, or a mode that keeps the server out.
pub(super) fn first_children(directory: &Path, limit: usize) -> io::Result<Vec<Directory>> {
    read_children(directory, limit).or_else(|error| match Errno::from_io_error(&error) {
        Some(Errno::NOENT | Errno::NODEV | Errno::NAMETOOLONG | Errno::ACCESS) => Ok(Vec::new()),
        _ => Err(error),
    })
}

/// Returns the directories in a directory.
pub(super) fn children(directory: &Path) -> io::Result<Vec<Directory>> {
    read_children(directory, usize::MAX)
}

/// Returns up to `limit` directories in a directory, in the order in which the kernel lists them.
fn read_children(directory: &Path, limit: usize) -> io::Result<Vec<Directory>> {
    let mut children = Vec::new();
    let mut entries = std::fs::read_dir(directory)?;
    while children.len() < limit
        && let Some(entry) = entries.next().transpose()?
    {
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
    use pods_api_testnode::{Need, can_run};
    use rustix::fs::{Mode, OFlags};

    use super::*;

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
    fn directory_that_cannot_be_read_is_reported_unless_it_is_in_a_container() {
        let (directory, hierarchy) = tree(&["kubepods/podx/c1"]);
        // Not even root can read a path that is too long for the kernel. It must be created step by step.
        let scan_with_long_path = |below: &str| {
            let name = "d".repeat(250);
            let mut parent = std::fs::File::open(directory.path().join(below)).unwrap();
            for _ in 0..20 {
                rustix::fs::mkdirat(&parent, &name, Mode::RWXU).unwrap();
                parent = rustix::fs::openat(&parent, &name, OFlags::DIRECTORY, Mode::empty()).unwrap().into();
            }
            scan(&hierarchy, &CgroupRoot::default()).unwrap()
        };
        let before = scan_with_long_path("kubepods/podx/c1");
        assert_eq!(before.missing, None);
        let scan = scan_with_long_path("");
        assert_eq!(scan.cgroups, before.cgroups, "the rest is read");
        assert!(scan.missing.unwrap().contains("name too long"));
    }

    #[test]
    fn container_with_many_or_deep_cgroups_leaves_the_scan_short_and_complete() {
        let mut paths: Vec<_> =
            (0..2 * MAX_OF_CONTAINER).map(|it| format!("kubepods/podx/wide/{it}")).collect();
        paths.push(format!("kubepods/podx/deep{}", "/d".repeat(2 * MAX_DEPTH)));
        let (_directory, hierarchy) = tree(&paths.iter().map(String::as_str).collect::<Vec<_>>());
        let scan = scan(&hierarchy, &CgroupRoot::default()).unwrap();
        assert_eq!((scan.cgroups.len(), scan.missing), (3 + MAX_OF_CONTAINER + MAX_DEPTH, None));
    }

    #[test]
    fn only_pods_below_the_cgroup_root_are_found() {
        let (_directory, hierarchy) = tree(&["kubepods/podouter/n/kubepods/podinner", "kubepods/podother"]);
        let scan = scan(&hierarchy, &CgroupRoot::new("/kubepods/podouter/n")).unwrap();
        let paths: Vec<_> = scan.cgroups.iter().map(|found| found.path.as_str()).collect();
        assert_eq!(paths, ["/kubepods/podouter/n/kubepods/podinner"]);
    }

    #[test]
    fn cgroups_of_other_users_are_never_pods() {
        if !can_run(&[Need::OtherUsers]) {
            return;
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
        let of_container = scan.cgroups.iter().filter(|found| found.path.starts_with("/kubepods/podx/c1/"));
        assert_eq!(of_container.count(), MAX_OF_CONTAINER);
        assert_eq!(scan.cgroups.len(), 3 + MAX_OF_CONTAINER, "the pod and its containers, nothing else");
        assert_eq!((scan.above_pods.len(), scan.missing), (2, None));
        let first = first_children(&directory.path().join("system.slice/a.service"), 1).unwrap();
        assert!(scan.host_cgroups.contains(&first[0].id) && scan.host_cgroups.len() < MAX_OF_CONTAINER + 10);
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
