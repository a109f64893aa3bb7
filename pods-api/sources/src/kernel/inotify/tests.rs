use std::os::fd::AsRawFd as _;

use pods_api_testnode::cannot_run;

use super::super::scan::scan;
use super::*;

/// A directory tree instead of a mounted hierarchy. inotify behaves the same.
struct Tree {
    directory: tempfile::TempDir,
    inotify: InotifyFeed,
}

impl Tree {
    fn new(is_v2: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let hierarchy = Hierarchy { mount: directory.path().to_owned(), mounted_path: String::new(), is_v2 };
        let inotify = InotifyFeed::new(hierarchy, CgroupRoot::default()).unwrap();
        Self { directory, inotify }
    }

    fn make(&self, path: &str) {
        let mut made = self.directory.path().to_owned();
        for part in path.split('/') {
            made.push(part);
            if !made.is_dir() {
                std::fs::create_dir(&made).unwrap();
            }
        }
    }

    fn write(&self, path: &str, text: &str) {
        std::fs::write(self.directory.path().join(path), text).unwrap();
    }

    fn remove(&self, path: &str) {
        std::fs::remove_dir_all(self.directory.path().join(path)).unwrap();
    }

    fn scan(&mut self) {
        let scan = scan(&self.inotify.hierarchy, &self.inotify.root).unwrap();
        self.inotify.update_watches(&scan);
    }

    /// The events since the last call, cgroups named by their paths.
    fn events(&mut self, names: &mut HashMap<CgroupId, String>) -> Vec<String> {
        let mut events = Vec::new();
        self.inotify.drain(&mut |event| {
            events.push(match event {
                KernelEvent::CgroupCreated { id, path } => {
                    names.insert(id, path.clone());
                    format!("+{path}")
                }
                KernelEvent::CgroupReleased(id) => format!("-{}", names[&id]),
                KernelEvent::CgroupPopulated { id, is_populated } => {
                    format!("{}={is_populated}", names[&id])
                }
                other => format!("{other:?}"),
            });
        });
        events
    }
}

#[test]
fn creation_and_removal_of_pods_and_containers_are_reported() {
    let mut names = HashMap::new();
    let mut tree = Tree::new(true);
    tree.make("kubepods/burstable/podx");
    tree.scan();
    assert_eq!(tree.events(&mut names), ["+/kubepods/burstable/podx"]);
    tree.make("kubepods/burstable/podx/c1");
    assert_eq!(tree.events(&mut names), ["+/kubepods/burstable/podx/c1"]);
    // A whole pod at once: the container is created before the pod's directory is watched.
    tree.make("kubepods/pody/c2/below");
    tree.make("system.slice/sshd.service");
    assert_eq!(tree.events(&mut names), ["+/kubepods/pody", "+/kubepods/pody/c2"]);
    tree.remove("kubepods/burstable/podx/c1");
    assert_eq!(tree.events(&mut names), ["-/kubepods/burstable/podx/c1"]);
    tree.scan();
    assert_eq!(tree.events(&mut names), [] as [&str; 0], "a scan reports nothing twice");
    tree.remove("kubepods/pody");
    let mut events = tree.events(&mut names);
    events.sort_unstable();
    assert_eq!(events, ["-/kubepods/pody", "-/kubepods/pody/c2"]);
}

#[test]
fn pods_in_a_new_parent_directory_are_reported() {
    let mut names = HashMap::new();
    let mut tree = Tree::new(false);
    tree.scan();
    tree.make("kubepods.slice/kubepods-podx.slice/crio-c1.scope");
    let events =
        ["+/kubepods.slice/kubepods-podx.slice", "+/kubepods.slice/kubepods-podx.slice/crio-c1.scope"];
    assert_eq!(tree.events(&mut names), events);
}

#[test]
fn end_of_a_containers_last_process_is_reported() {
    let mut names = HashMap::new();
    let mut tree = Tree::new(true);
    tree.make("kubepods/podx/c1");
    tree.write("kubepods/podx/c1/cgroup.events", "populated 1\nfrozen 0\n");
    tree.scan();
    let c1 = "/kubepods/podx/c1";
    assert_eq!(tree.events(&mut names), ["+/kubepods/podx", &format!("+{c1}"), &format!("{c1}=true")]);
    tree.write("kubepods/podx/c1/cgroup.events", "populated 1\nfrozen 1\n");
    assert_eq!(tree.events(&mut names), [] as [&str; 0]);
    tree.write("kubepods/podx/c1/cgroup.events", "populated 0\nfrozen 0\n");
    assert_eq!(tree.events(&mut names), [format!("{c1}=false")]);
}

#[test]
fn events_that_the_kernel_drops_are_reported_as_lost() {
    let limit: usize =
        std::fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap().trim().parse().unwrap();
    let mut tree = Tree::new(true);
    tree.make("kubepods");
    tree.scan();
    // Two events each.
    let [one, other] = ["a", "b"].map(|name| tree.directory.path().join("kubepods").join(name));
    std::fs::create_dir(&one).unwrap();
    for _ in 0..=limit / 4 {
        std::fs::rename(&one, &other).unwrap();
        std::fs::rename(&other, &one).unwrap();
    }
    let mut lost = 0;
    tree.inotify.drain(&mut |event| lost += u64::from(matches!(event, KernelEvent::EventsLost(..))));
    assert_eq!(lost, 1);
}

/// A cgroup that exists only for one test.
struct RealCgroup(PathBuf);

impl RealCgroup {
    /// Returns `None` if this machine cannot create one.
    fn new() -> Option<Self> {
        let hierarchy = Hierarchy::cgroup2()?;
        let directory = hierarchy.mount.join(format!("pods-api-test-watches-{}", std::process::id()));
        std::fs::create_dir(&directory).ok().map(|()| Self(directory))
    }
}

impl Drop for RealCgroup {
    fn drop(&mut self) {
        remove_tree(&self.0);
    }
}

/// Removes a cgroup and those below it. Their files need not be removed first.
fn remove_tree(directory: &Path) {
    for child in children(directory).unwrap_or_default() {
        remove_tree(&child.path);
    }
    let _ = std::fs::remove_dir(directory);
}

#[test]
fn watches_of_removed_cgroups_are_removed() {
    let Some(cgroup) = RealCgroup::new() else {
        return cannot_run("no cgroup2 hierarchy in which cgroups can be made");
    };
    let hierarchy = Hierarchy { mount: cgroup.0.clone(), mounted_path: String::new(), is_v2: true };
    let mut inotify = InotifyFeed::new(hierarchy, CgroupRoot::default()).unwrap();
    let pod = cgroup.0.join("kubepods/podx");
    std::fs::create_dir_all(&pod).unwrap();
    let rescan = |inotify: &mut InotifyFeed| {
        let scan = scan(&inotify.hierarchy, &inotify.root).unwrap();
        inotify.update_watches(&scan);
    };
    rescan(&mut inotify);
    inotify.drain(&mut |_| ());
    let watches_in_kernel = |inotify: &InotifyFeed| {
        let path = format!("/proc/self/fdinfo/{}", inotify.inotify.as_raw_fd());
        std::fs::read_to_string(path).unwrap().matches("inotify wd:").count()
    };
    let count =
        |inotify: &InotifyFeed| (inotify.watches.len(), inotify.by_path.len(), watches_in_kernel(inotify));
    let baseline = count(&inotify);
    assert_eq!(baseline, (3, 3, 3), "the mount, kubepods and the pod");
    let mut ends = 0;
    for number in 0..100 {
        let container = pod.join(format!("c{number}"));
        std::fs::create_dir(&container).unwrap();
        inotify.drain(&mut |_| ());
        assert_eq!(count(&inotify), (4, 4, 4));
        std::fs::remove_dir(&container).unwrap();
        inotify.drain(&mut |event| ends += u64::from(matches!(event, KernelEvent::CgroupReleased(..))));
    }
    assert_eq!((ends, count(&inotify)), (100, baseline));
    // The event of the removal is not read. The next scan removes the watch.
    std::fs::create_dir(pod.join("c")).unwrap();
    inotify.drain(&mut |_| ());
    std::fs::remove_dir(pod.join("c")).unwrap();
    rescan(&mut inotify);
    assert_eq!(count(&inotify), baseline);
}
