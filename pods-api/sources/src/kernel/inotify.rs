//! Gets events of cgroups from inotify, on nodes without eBPF. Runs on the `kernel` thread.
//!
//! [`InotifyFeed`] watches the directories in which the cgroups of pods and containers are created. In
//! cgroup2, it also watches the file `cgroup.events` of each container, which changes when the last process
//! exits. Cgroup v1 has no such file, so the end of a container is reported when its cgroup is removed.
//!
//! The kernel often keeps the inotify watch of a removed cgroup, so [`InotifyFeed`] removes it.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use pods_api_core::cgroup::path::{CgroupRoot, PodPath, leads_to_pods};
use pods_api_core::pod::CgroupId;
use pods_api_core::sizing::supported_node;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::event::{Feed, KernelEvent};
use super::hierarchy::Hierarchy;
use super::node_user::NodeUser;
use super::scan::{Directory, Scan, children};

/// The buffer holds some hundred events.
const BUFFER_BYTES: usize = 16_384;
/// The maximum number of watches. Each pod and each container needs one. When the limit is reached, only
/// scans find changes of the cgroups without a watch.
const MAX_WATCHES: usize = supported_node::CGROUPS.next_power_of_two();
/// The file that shows whether a cgroup has processes.
const EVENTS_FILE: &str = "cgroup.events";

/// The directory or file of a watch.
#[derive(Debug)]
enum Watched {
    Directory(PathBuf),
    /// `cgroup.events` of a container, and its last content.
    EventsFile {
        id: CgroupId,
        file: PathBuf,
        is_populated: bool,
    },
}

impl Watched {
    fn path(&self) -> &Path {
        match self {
            Self::Directory(path) | Self::EventsFile { file: path, .. } => path,
        }
    }
}

/// The inotify instance and its watches.
#[derive(Debug)]
pub(super) struct InotifyFeed {
    inotify: OwnedFd,
    pub(super) hierarchy: Hierarchy,
    root: CgroupRoot,
    node_user: NodeUser,
    /// The watched paths by watch descriptor.
    watches: HashMap<i32, Watched>,
    /// The watch descriptor of each path.
    by_path: HashMap<PathBuf, i32>,
    /// The cgroups whose creation was reported, by directory.
    reported: HashMap<PathBuf, CgroupId>,
    /// Events for the next [`Feed::drain`].
    pending: Vec<KernelEvent>,
    /// Why some cgroups are not watched: usually the node has no more inotify watches. `None` if all are
    /// watched.
    pub(super) shortage: Option<Errno>,
}

impl InotifyFeed {
    /// Creates an inotify instance for a hierarchy, without watches.
    pub(super) fn new(hierarchy: Hierarchy, root: CgroupRoot) -> io::Result<Self> {
        Ok(Self {
            inotify: inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?,
            node_user: NodeUser::of(&hierarchy, &root),
            hierarchy,
            root,
            watches: HashMap::new(),
            by_path: HashMap::new(),
            reported: HashMap::new(),
            pending: Vec::new(),
            shortage: None,
        })
    }

    /// Watches the directories that a scan found. The next [`Feed::drain`] reports the cgroups that were
    /// created between the scan and the watch.
    pub(super) fn update_watches(&mut self, scan: &Scan) {
        self.shortage = None;
        self.node_user = NodeUser::of(&self.hierarchy, &self.root);

        // Forget the directories that are gone.
        self.reported.retain(|directory, _| directory.is_dir());
        let vanished: Vec<_> = self.by_path.keys().filter(|path| !path.exists()).cloned().collect();
        for path in vanished {
            self.unwatch(&path);
        }

        self.watch_directory(&self.hierarchy.mount.clone());
        for directory in &scan.above_pods {
            self.watch_directory(directory);
        }
    }

    /// Handles the directory of a cgroup that may be new.
    ///
    /// Reports the cgroup of a pod or container as created, once. Watches the directories in which such
    /// cgroups can appear and, with cgroup2, the file that shows whether a container has processes.
    fn on_directory(&mut self, cgroup: &Directory) {
        let directory = &cgroup.path;
        let Some(path) = self.hierarchy.path_of(directory) else { return };
        // Whether the owner is root or the user who runs the node. Other users can create cgroups with any
        // name.
        let is_of_node = self.node_user.controls(cgroup.owner);
        let Some(pod) = PodPath::parse(&path, &self.root) else {
            // The cgroup belongs to no pod, but pods may appear below it, as below `kubepods`.
            if is_of_node && leads_to_pods(&path, &self.root) {
                self.watch_directory(directory);
            }
            return;
        };

        // Ignore the cgroups below that of a container.
        let is_nested = pod.depth > 0;
        if is_nested {
            return;
        }
        // Another user can own the cgroup of a container, but not that of a pod.
        let is_container = pod.container.is_some();
        let is_forged_pod = !is_container && !is_of_node;
        if is_forged_pod {
            return;
        }

        // A directory that has been removed and created again has another ID, and is reported again.
        let id = cgroup.id;
        let last_reported = self.reported.insert(directory.to_owned(), id);
        if last_reported != Some(id) {
            self.pending.push(KernelEvent::CgroupCreated { id, path });
        }

        if !is_container {
            self.watch_directory(directory);
        } else if self.hierarchy.is_v2 {
            self.watch_events_file(id, directory);
        }
    }

    /// Watches a directory, and handles the directories in it. Reports each cgroup once.
    fn watch_directory(&mut self, directory: &Path) {
        let flags = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVED_FROM | WatchFlags::MOVED_TO;
        let watched = Watched::Directory(directory.to_owned());
        self.add(directory, flags | WatchFlags::ONLYDIR, watched);
        // On an error, the next scan finds them.
        for child in children(directory).unwrap_or_default() {
            self.on_directory(&child);
        }
    }

    fn watch_events_file(&mut self, id: CgroupId, directory: &Path) {
        let file = directory.join(EVENTS_FILE);
        let watched = Watched::EventsFile { id, file: file.clone(), is_populated: false };
        if let Some(watch) = self.add(&file, WatchFlags::MODIFY, watched) {
            // Read the file only after adding the watch, so that no later change is missed.
            self.read_events_file(watch);
        }
    }

    /// Adds an inotify watch for `path`. Returns its descriptor if the watch is new, and `None` if it exists
    /// already or cannot be added.
    ///
    /// If a limit or an error prevents the watch, records that in `self.shortage`.
    fn add(&mut self, path: &Path, flags: WatchFlags, watched: Watched) -> Option<i32> {
        if self.watches.len() >= MAX_WATCHES && !self.by_path.contains_key(path) {
            self.shortage = Some(Errno::NOSPC);
            return None;
        }

        match inotify::add_watch(&self.inotify, path, flags) {
            // The kernel returns the existing watch if there is one.
            Ok(watch) if self.watches.contains_key(&watch) => None,
            Ok(watch) => {
                // An earlier directory at this path may still have a watch, because its removal was not
                // reported.
                self.unwatch(path);
                self.watches.insert(watch, watched);
                self.by_path.insert(path.to_owned(), watch);
                Some(watch)
            }
            // The path was removed meanwhile.
            Err(Errno::NOENT | Errno::NOTDIR) => None,
            Err(error) => {
                self.shortage = Some(error);
                None
            }
        }
    }

    /// Removes the watch on a path, if there is one.
    fn unwatch(&mut self, path: &Path) {
        if let Some(watch) = self.by_path.remove(path) {
            self.watches.remove(&watch);
            // This fails if the kernel has removed it already.
            let _ = inotify::remove_watch(&self.inotify, watch);
        }
    }

    /// Reads `cgroup.events` of a container, and reports whether it has processes if that has changed.
    fn read_events_file(&mut self, watch: i32) {
        let Some(Watched::EventsFile { id, file, is_populated }) = self.watches.get_mut(&watch) else {
            return;
        };
        let Ok(text) = std::fs::read_to_string(file) else { return };
        let is_populated_now = text.lines().any(|line| line == "populated 1");
        if *is_populated != is_populated_now {
            *is_populated = is_populated_now;
            self.pending.push(KernelEvent::CgroupPopulated { id: *id, is_populated: is_populated_now });
        }
    }

    /// Updates the watches for an event of inotify, and adds what it means for cgroups to the pending events.
    fn on_event(&mut self, event: &InotifyEvent) {
        if event.flags.contains(ReadFlags::QUEUE_OVERFLOW) {
            self.pending.push(KernelEvent::EventsLost(1));
            return;
        }
        // The kernel has removed the watch.
        if event.flags.contains(ReadFlags::IGNORED) {
            if let Some(watched) = self.watches.remove(&event.watch) {
                self.by_path.remove(watched.path());
            }
            return;
        }

        if let Some(Watched::Directory(directory)) = self.watches.get(&event.watch)
            && let Some(name) = &event.name
        {
            let child = directory.join(OsStr::from_bytes(name));
            self.on_child_changed(child, event.flags);
        } else {
            // The only other watches are on `cgroup.events`, which shows whether a container has processes.
            self.read_events_file(event.watch);
        }
    }

    /// Handles an entry that has left a watched directory, or has appeared in it.
    fn on_child_changed(&mut self, child: PathBuf, flags: ReadFlags) {
        if flags.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM) {
            self.unwatch(&child);
            self.unwatch(&child.join(EVENTS_FILE));
            if let Some(id) = self.reported.remove(&child) {
                self.pending.push(KernelEvent::CgroupReleased(id));
            }
        } else if flags.contains(ReadFlags::ISDIR)
            && let Ok(cgroup) = Directory::at(child)
        {
            self.on_directory(&cgroup);
        }
    }

    fn apply_pending(&mut self, apply: &mut dyn FnMut(KernelEvent)) {
        for event in self.pending.drain(..) {
            apply(event);
        }
    }
}

impl Feed for InotifyFeed {
    fn fd(&self) -> BorrowedFd<'_> {
        self.inotify.as_fd()
    }

    fn drain(&mut self, apply: &mut dyn FnMut(KernelEvent)) -> bool {
        self.apply_pending(apply);
        loop {
            let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
            let events = read(&self.inotify, &mut buffer);
            if events.is_empty() {
                return true;
            }
            for event in events {
                self.on_event(&event);
                self.apply_pending(apply);
            }
        }
    }
}

/// An event of inotify that does not borrow the buffer.
struct InotifyEvent {
    /// The watch descriptor.
    watch: i32,
    flags: ReadFlags,
    /// The name of the entry, if the event is about one in a watched directory.
    name: Option<Vec<u8>>,
}

/// Reads as many events as fit into the buffer. Returns an empty list if no event is pending.
fn read(inotify: &OwnedFd, buffer: &mut [MaybeUninit<u8>]) -> Vec<InotifyEvent> {
    let mut reader = inotify::Reader::new(inotify, buffer);
    let mut events = Vec::new();
    loop {
        match reader.next() {
            Ok(event) => {
                let name = event.file_name().map(|name| name.to_bytes().to_vec());
                events.push(InotifyEvent { watch: event.wd(), flags: event.events(), name });
            }
            Err(Errno::INTR) => continue,
            // EAGAIN: no more events are pending. There is no other error with a valid descriptor and buffer.
            Err(_) => return events,
        }
        if reader.is_buffer_empty() {
            return events;
        }
    }
}

#[cfg(test)]
mod tests;
