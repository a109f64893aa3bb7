//! Finds the pods of processes, cgroups and containers, with the maps of the eBPF programs, the tables of the
//! `kernel` thread, and `/proc`. Every thread can use it.
//!
//! The maps can only show that a process is in a pod. That it is in none always comes from `/proc`. That a
//! cgroup is in none needs proof, too: a scan or the eBPF programs must have seen its path. A cgroup that the
//! tables merely lack can be that of a pod which has gone, or whose event was lost.

use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::Waker;

use pods_api_common::CgroupCount;
use pods_api_core::access::{Identify, Identity, has_proc_of_this_namespace, is_alive};
use pods_api_core::cgroup::path::{
    CgroupRoot, MAX_PATH_BYTES, PodPath, ProcLine, container_of, first_below_namespace,
};
use pods_api_core::pod::{CgroupId, Locate, Located, Pid, PodLocation, PodStore, Snapshot, UNKNOWN_CGROUP};
use rustix::io::Errno;
use rustix::process::{PidfdFlags, pidfd_open};

use super::cgroups::PodCgroup;
use super::hierarchy::{Hierarchy, V1_CONTROLLERS};
use super::namespace::CgroupNamespace;
use super::node_user::NodeUser;
use super::process_cgroups;
use super::processes::exists;
use super::resolve::locate;
use super::view::{KernelTables, KernelView};

/// Finds the pods of processes, cgroups and containers.
#[derive(Debug, Clone)]
pub struct Locator {
    root: CgroupRoot,
    namespace: CgroupNamespace,
    hierarchies: Vec<Hierarchy>,
    view: Arc<KernelView>,
    store: PodStore,
}

/// Whether a process is in a pod, according to /proc/PID/cgroup.
#[derive(Debug, PartialEq, Eq)]
enum Membership {
    In(PodLocation),
    /// The process is in no pod. Contains its cgroup path, for messages.
    Outside(String),
    /// The server cannot decide. The pod is unknown or not below the root, another user can have created the
    /// cgroup, or the cgroup namespace hides a part of the path. Contains the cgroup path, for messages.
    Unsure(String),
}

impl Membership {
    /// Decides whether a process is in a pod, from `text`, the content of its `/proc/PID/cgroup`.
    ///
    /// The file has one line for each hierarchy. The line of cgroup2 is tried first, then those of v1 in the
    /// order of [`V1_CONTROLLERS`]. `is_forgeable` returns whether another user than the node's can create
    /// cgroups in the cgroup with a given path.
    fn of(
        text: &str,
        root: &CgroupRoot,
        namespace: &CgroupNamespace,
        pods: &Snapshot,
        is_forgeable: impl Fn(&str) -> bool,
    ) -> Self {
        let lines: Vec<_> = text.lines().filter_map(ProcLine::parse).collect();
        let v2_line = lines.iter().find(|line| line.hierarchy == 0 && line.controllers.is_empty());
        // The file has paths relative to this server's cgroup namespace. One that cannot be converted to a
        // path in the whole hierarchy is used as it is.
        let v2_relative = v2_line.map(|line| line.path);
        let v2_absolute = v2_relative.and_then(|path| namespace.to_absolute(path));
        let v2_path = v2_absolute.as_deref().or(v2_relative);

        let v1_paths =
            V1_CONTROLLERS.into_iter().filter_map(|controller| path_of_controller(&lines, controller));
        let paths: Vec<_> = v2_path.into_iter().chain(v1_paths).collect();
        Self::of_paths(&paths, root, pods, is_forgeable)
    }

    /// Decides whether a process is in a pod, from its cgroup paths, one for each hierarchy. The first path
    /// that names a pod counts.
    ///
    /// A process outside of pods can get the rights of the host, so any doubt gives `Unsure`. `is_forgeable`
    /// returns whether another user than the node's can create cgroups in the cgroup with a given path.
    fn of_paths(
        paths: &[&str],
        root: &CgroupRoot,
        pods: &Snapshot,
        is_forgeable: impl Fn(&str) -> bool,
    ) -> Self {
        for &path in paths {
            if let Some(pod) = PodPath::parse(path, root) {
                return match locate(&pod, pods) {
                    Some(location) if !is_forgeable(pod.parent) => Self::In(location),
                    // The pod is unknown, or another user may have created a cgroup with its name.
                    _ => Self::Unsure(path.to_owned()),
                };
            }
            // The parser also rejects a path that is too long, and one that names a pod in `user.slice`.
            // Neither proves that the process is outside of pods.
            if path.len() > MAX_PATH_BYTES || PodPath::is_of_user(path, root) {
                return Self::Unsure(path.to_owned());
            }
        }

        // If a path names a pod outside of `root`, --cgroup-root may be wrong. That must not give pods the
        // rights of the host.
        if let Some(path) = paths.iter().find(|path| PodPath::is_beside_root(path, root)) {
            return Self::Unsure((*path).to_owned());
        }

        // Messages contain the longest path, which has the most details.
        let Some(longest) = paths.iter().max_by_key(|path| path.len()) else {
            // Without a line for these hierarchies, the process can still be in a pod.
            return Self::Unsure(String::new());
        };
        // A path that begins with `/..` is partly hidden by this server's cgroup namespace. The hidden part
        // may name a pod.
        let is_cut_off = paths.iter().any(|path| path.starts_with("/.."));
        if is_cut_off { Self::Unsure((*longest).to_owned()) } else { Self::Outside((*longest).to_owned()) }
    }
}

impl Locator {
    /// Creates a locator for the pods below `root`. Uses the known pods in `store` to recognize unusual UIDs.
    pub fn new(root: CgroupRoot, view: Arc<KernelView>, store: PodStore) -> Self {
        let hierarchies = Hierarchy::mounted().unwrap_or_default();
        Self { root, namespace: CgroupNamespace::of_this_process(), hierarchies, view, store }
    }

    /// Whether other users than that of the node can create cgroups in the cgroup with this path, in any
    /// hierarchy.
    fn is_forgeable(&self, path: &str) -> bool {
        let is_cut_off = path.starts_with("/..");
        if is_cut_off {
            return false;
        }
        self.hierarchies.iter().any(|hierarchy| {
            let Some(directory) = hierarchy.directory_of(path) else { return false };
            let Ok(metadata) = std::fs::metadata(directory) else { return false };
            // Most belong to root, who may always create cgroups.
            let owner = metadata.uid();
            owner != 0 && !NodeUser::of(hierarchy, &self.root).controls(owner)
        })
    }

    /// Finds out whether the process of `pidfd` is in a pod. `None` if this cannot be read, or if the process
    /// has exited.
    fn membership(&self, pid: Pid, pidfd: BorrowedFd<'_>, pods: &Snapshot) -> Option<Membership> {
        let text = process_cgroups::read(pid)?;
        // If the process is still alive after the read, its PID was not reused, so the text is about this
        // process.
        if !is_alive(pidfd) {
            return None;
        }
        Some(Membership::of(&text, &self.root, &self.namespace, pods, |path| self.is_forgeable(path)))
    }

    /// Finds the pod of a process that has ended, and has not been reaped. This is only for lookups: it does
    /// not prove who a caller is.
    fn locate_zombie(&self, pid: Pid, pods: &Snapshot) -> Option<PodLocation> {
        for text in process_cgroups::read_of_zombie(pid) {
            match Membership::of(&text, &self.root, &self.namespace, pods, |path| self.is_forgeable(path)) {
                Membership::In(location) => return Some(location),
                Membership::Outside(_) | Membership::Unsure(_) => {}
            }
        }
        None
    }

    /// Finds the pod of a cgroup that the eBPF programs have named. Applies the same rules as
    /// [`Membership::of`].
    fn locate_tracked(&self, id: CgroupId, pods: &Snapshot) -> Option<PodLocation> {
        let tables = self.view.tables();
        if !tables.is_v2 {
            return None;
        }
        self.locate_cgroup(tables.cgroups.get(id)?, pods)
    }

    /// Finds the pod of a cgroup of the tables, unless another user can have created it.
    pub(super) fn locate_cgroup(&self, cgroup: &PodCgroup, pods: &Snapshot) -> Option<PodLocation> {
        let pod = PodPath::parse(&cgroup.path, &self.root)?;
        let is_forgeable = *cgroup.is_forgeable.get_or_init(|| self.is_forgeable(pod.parent));
        if is_forgeable { None } else { locate(&pod, pods) }
    }

    /// Returns the directories of cgroups of the tables. Empty if their PIDs would not be those of the node.
    pub(super) fn directories_with_processes(&self, cgroups: &[&PodCgroup]) -> Vec<PathBuf> {
        let report = self.view.report();
        if report.lacks_processes {
            return Vec::new();
        }
        let Some(mount) = report.hierarchy.map(PathBuf::from) else { return Vec::new() };
        let Some(hierarchy) = self.hierarchies.iter().find(|hierarchy| hierarchy.mount == mount) else {
            return Vec::new();
        };
        cgroups.iter().filter_map(|cgroup| hierarchy.directory_of(&cgroup.path)).collect()
    }

    /// Answers a lookup for a cgroup ID that is not among the known cgroups of pods in `tables`.
    ///
    /// Returns `Host` if the cgroup is outside of pods, `Never` if it is gone, and `NotYet` if an event or a
    /// scan of the cgroup hierarchy may still find it. Requests such a scan if the cgroup may exist.
    fn locate_untracked(&self, id: CgroupId, tables: &KernelTables) -> Located {
        let unknown =
            || format!("{UNKNOWN_CGROUP} {id}: it has been removed, or this server has not seen it yet");
        let in_no_pod = || Located::Host(format!("no pod has a cgroup with the ID {id}"));

        // These are the cgroups outside of pods that the last scan has found. They are unknown before the
        // first scan.
        let Some(host_cgroups) = &tables.host_cgroups else { return Located::NotYet(unknown()) };
        // Read the newest ID before the checks below, so that the eBPF maps which they read include all
        // cgroups up to that ID.
        let newest_in_kernel = self.view.cgroup_count(CgroupCount::Newest);

        if host_cgroups.contains(&id) {
            return in_no_pod();
        }
        // IDs only increase. The host's lowest ID is that of the mounted cgroup, and all pods are younger.
        let is_older_than_all_pods = host_cgroups.first().is_some_and(|mounted| id < *mounted);
        if is_older_than_all_pods {
            return in_no_pod();
        }
        // The eBPF programs may have seen the path of a cgroup that the scan has not.
        if self.view.processes.as_ref().is_some_and(|maps| maps.is_outside_of_pods(id)) {
            return in_no_pod();
        }

        // The event of the cgroup can be among those that the `kernel` thread has not read yet.
        if self.view.is_ahead_of(tables) {
            return Located::NotYet(unknown());
        }
        // The last scan would have found the cgroup if it still existed.
        if id.0 <= tables.scanned_up_to {
            return Located::Never(unknown());
        }

        // IDs only increase, so a scan cannot find an ID that is above all that the kernel has given out.
        let is_above_newest = newest_in_kernel.is_some_and(|newest| id.0 > newest);
        // A known cgroup with a higher ID proves that this one has been given out nevertheless.
        let has_younger_cgroup = || {
            host_cgroups.last().is_some_and(|newest_of_host| id < *newest_of_host)
                || tables.cgroups.newest().is_some_and(|newest_of_pods| id < newest_of_pods)
        };
        if !is_above_newest || has_younger_cgroup() {
            self.view.request_scan();
        }
        Located::NotYet(unknown())
    }

    /// Finds a process in the maps. `has_ended` confirms a slot, which can be that of an earlier process with
    /// this ID if the kernel has skipped `pods_fork`.
    fn locate_in_maps(&self, pid: Pid, pods: &Snapshot, has_ended: fn(Pid) -> bool) -> Option<PodLocation> {
        let processes = self.view.processes.as_ref()?;
        // A process fills its slot before it leaves the map, so this order cannot miss it.
        if let Some(cgroup) = processes.cgroup_of_running(pid) {
            return self.locate_tracked(cgroup, pods);
        }
        let last_cgroup = processes.cgroup_of_ended(pid)?;
        if !has_ended(pid) {
            return None;
        }
        self.locate_tracked(last_cgroup, pods)
    }

    /// Finds the pod of a process in `/proc`. For the ID of a thread, finds the pod of its process.
    fn locate_in_proc(&self, pid: Pid, pods: &Snapshot) -> Located {
        if !has_proc_of_this_namespace() {
            return Located::Never(
                "this server's /proc is of another PID namespace; mount a new /proc for the server".into(),
            );
        }

        let raw = rustix::process::Pid::from_raw(pid.as_raw()).expect("a Pid is not 0");
        let pidfd = match pidfd_open(raw, PidfdFlags::empty()) {
            Ok(pidfd) => pidfd,
            Err(Errno::SRCH) => {
                return Located::Never(format!(
                    "there is no process {pid} in this server's PID namespace; ended processes are found for ten \
                     seconds, if they ran in a pod and eBPF is in use; ended threads are not found; if the node runs \
                     in a container, eBPF programs see other PIDs than the node, so look up the cgroup ID"
                ));
            }
            // For a thread that is not the first of its process, the error is EINVAL, and from Linux 6.9 on
            // ENOENT.
            Err(error) => {
                return match thread_group(pid) {
                    Some(process) if process != pid => self.process(process, pods),
                    _ => Located::Never(format!("process {pid} cannot be opened: {error}")),
                };
            }
        };
        self.locate_opened(pid, pidfd.as_fd(), pods)
    }

    /// Finds the pod of the process of `pidfd` from its cgroups in `/proc`, even if it has ended and has not
    /// been reaped.
    fn locate_opened(&self, pid: Pid, pidfd: BorrowedFd<'_>, pods: &Snapshot) -> Located {
        match self.membership(pid, pidfd, pods) {
            Some(Membership::In(location)) => Located::Found(location),
            Some(Membership::Outside(path)) => {
                Located::Host(format!("process {pid} runs in no pod: its cgroup is {path}"))
            }
            Some(Membership::Unsure(path)) => Located::NotYet(format!(
                "the pod of process {pid} is unknown: its cgroup is {path}, which belongs to an unknown pod, \
                 is not below --cgroup-root, may have been created by a user, or is hidden by this server's cgroup \
                 namespace"
            )),
            // The cgroups could not be read, or the process has exited.
            None => match self.locate_zombie(pid, pods) {
                Some(location) => Located::Found(location),
                None if is_alive(pidfd) => {
                    Located::NotYet(format!("the cgroup of process {pid} cannot be read"))
                }
                None => Located::Never(format!("process {pid} has ended")),
            },
        }
    }

    /// Finds the container that a path names without its pod, as `/../ID` does for a reader in the same pod.
    fn locate_container(&self, id: &str, pods: &Snapshot) -> Option<PodLocation> {
        let reported = pods
            .by_container_prefix(id)
            .next()
            .map(|(container, pod)| PodLocation { pod: pod.clone(), container: Some(container.clone()) });
        let with_cgroup = self.containers(id, 1, pods);
        // Both searches are by prefix, but the whole ID must match.
        let mut locations = reported.into_iter().chain(with_cgroup);
        locations.find(|location| location.container.as_ref().is_some_and(|found| found.as_str() == id))
    }
}

impl Identify for Locator {
    fn identify(&self, pid: Pid, pidfd: BorrowedFd<'_>) -> Identity {
        match self.membership(pid, pidfd, &self.store.load()) {
            Some(Membership::In(PodLocation { pod, container })) => Identity::Pod { uid: pod, container },
            Some(Membership::Outside(_)) => Identity::Host,
            Some(Membership::Unsure(_)) | None => Identity::Unknown,
        }
    }

    fn identify_in_kernel(&self, socket: BorrowedFd<'_>, pid: Pid) -> Option<Identity> {
        let processes = self.view.processes.as_ref()?;
        let cgroup = processes.cgroup_of_running(pid)?;
        if !processes.is_peer_in(socket, cgroup) {
            return None;
        }
        let PodLocation { pod, container } = self.locate_tracked(cgroup, &self.store.load())?;
        Some(Identity::Pod { uid: pod, container })
    }

    fn has_peer_its_pid(&self, socket: BorrowedFd<'_>) -> Option<bool> {
        self.view.processes.as_ref()?.has_peer_its_pid(socket)
    }

    fn shares_pid_namespace(&self, pid: Pid) -> Option<bool> {
        let status = std::fs::read(format!("/proc/{pid}/status")).ok()?;
        // The line has the ID in the namespace of `/proc`, and then that in each deeper one.
        let status = String::from_utf8_lossy(&status);
        let ids = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
        Some(ids.split_whitespace().count() == 1)
    }
}

impl Locate for Locator {
    fn recorded_process(&self, pid: Pid, pods: &Snapshot) -> Option<PodLocation> {
        self.locate_in_maps(pid, pods, |pid| !exists(pid))
    }

    /// Finds the pod of a process: first in the maps of the eBPF programs, which also have recently ended
    /// processes, then in `/proc`.
    fn process(&self, pid: Pid, pods: &Snapshot) -> Located {
        if let Some(location) = self.recorded_process(pid, pods) {
            return Located::Found(location);
        }

        let in_proc = self.locate_in_proc(pid, pods);
        if matches!(in_proc, Located::Found(_)) {
            return in_proc;
        }

        // The process may be exiting, or may have ended since the first look at the maps. So look again, and
        // this time accept the record of an ended process even if its PID still exists, as long as it does
        // not run.
        match self.locate_in_maps(pid, pods, |pid| !process_cgroups::is_running(pid)) {
            Some(location) => Located::Found(location),
            None => in_proc,
        }
    }

    fn cgroup(&self, id: CgroupId, pods: &Snapshot) -> Located {
        let tables = self.view.tables();
        if tables.is_v2
            && let Some(cgroup) = tables.cgroups.get(id)
        {
            return self.cgroup_path(&cgroup.path, pods);
        }
        let is_scanned = tables.host_cgroups.is_some();
        if is_scanned && !tables.is_v2 {
            return Located::Never(format!(
                "{UNKNOWN_CGROUP} {id}: cgroups have IDs only in cgroup v2, but this node's pods use v1; look up the path"
            ));
        }
        self.locate_untracked(id, &tables)
    }

    fn is_behind(&self) -> bool {
        self.view.is_ahead_of(&self.view.tables())
    }

    /// Finds the pod of a cgroup path that a client has sent, for example from its own `/proc/PID/cgroup`.
    fn cgroup_path(&self, path: &str, pods: &Snapshot) -> Located {
        // Also accept the path of the directory, such as `/sys/fs/cgroup/kubepods/...`.
        let mount = self.view.report().hierarchy;
        let path = mount.and_then(|mount| path.strip_prefix(&*mount)).unwrap_or(path);

        // If the client is in a cgroup namespace, the path can begin with `..`, which hides whether it is
        // below --cgroup-root. Then accept a pod anywhere in the hierarchy: its UID still shows whether it is
        // one of this node.
        let whole = CgroupRoot::default();
        let first_after_dots = first_below_namespace(path);
        let root = if first_after_dots.is_some() { &whole } else { &self.root };

        if let Some(pod) = PodPath::parse(path, root) {
            return match locate(&pod, pods) {
                Some(location) => Located::Found(location),
                None => Located::NotYet(format!("the pod of the cgroup path {path:?} is unknown")),
            };
        }
        if PodPath::is_of_user(path, root) {
            return Located::Never(format!(
                "the cgroup path {path:?} is in user.slice, where any user can create it; if this node's \
                 pods are there, set --cgroup-root"
            ));
        }
        // The `..` can hide the pod, too, as in `/../<container ID>`. Then find the pod by that container.
        if let Some(id) = first_after_dots.and_then(container_of) {
            return match self.locate_container(id, pods) {
                Some(location) => Located::Found(location),
                None => Located::NotYet(format!("the container of the cgroup path {path:?} is unknown")),
            };
        }
        let reason = format!("the cgroup path {path:?} names no pod below {}", self.root);
        if PodPath::is_of_host(path, root) { Located::Host(reason) } else { Located::Never(reason) }
    }

    fn containers(&self, prefix: &str, limit: usize, pods: &Snapshot) -> Vec<PodLocation> {
        let tables = self.view.tables();
        let cgroups = tables.cgroups.by_container_prefix(prefix);
        let found = cgroups.filter_map(|cgroup| locate(&PodPath::parse(&cgroup.path, &self.root)?, pods));
        let mut locations: Vec<_> = found.take(limit).collect();
        // If a container is created again with the same ID, the table has two cgroups of it for a while.
        locations.dedup();
        locations
    }

    fn add_waker(&self, waker: &Waker) {
        self.view.add_waker(waker);
    }
}

/// Returns the path in the v1 hierarchy with this controller.
fn path_of_controller<'a>(lines: &[ProcLine<'a>], controller: &str) -> Option<&'a str> {
    let line = lines.iter().find(|line| line.controllers.split(',').any(|name| name == controller))?;
    Some(line.path)
}

/// Returns the process of a thread.
fn thread_group(thread: Pid) -> Option<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{thread}/status")).ok()?;
    let group = status.lines().find_map(|line| line.strip_prefix("Tgid:"))?;
    group.trim().parse().ok().and_then(Pid::new)
}

#[cfg(test)]
mod tests;
