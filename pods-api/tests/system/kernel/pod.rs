//! The cgroups of a pod, for tests that start processes in them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use pods_api_core::cgroup::path::CgroupRoot;
use pods_api_core::pod::{CgroupId, Pid};
use pods_api_sources::kernel::KernelEvent;

use crate::cgroups::{Cgroups, within};

pub(super) const POD_UID: &str = "6b3f0a52-9a1c-4c58-8d1e-0c1f2d3e4a5b";
pub(super) const CONTAINER_ID: &str = "c0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ffeec0ff";

/// The cgroups of a pod with one container, and those above them.
pub(super) struct PodCgroups {
    cgroups: Cgroups,
    container: PathBuf,
}

impl PodCgroups {
    pub(super) fn new() -> Self {
        let cgroups = Cgroups::new();
        let container = cgroups.create(&format!("kubepods/pod{POD_UID}/{CONTAINER_ID}"));
        Self { cgroups, container }
    }

    pub(super) fn container(&self) -> &Path {
        &self.container
    }

    pub(super) fn pod(&self) -> &Path {
        self.container.parent().unwrap()
    }

    /// The cgroup `kubepods`.
    pub(super) fn above(&self) -> &Path {
        self.pod().parent().unwrap()
    }

    /// The cgroup above `kubepods`.
    pub(super) fn top(&self) -> &Path {
        self.cgroups.root()
    }

    pub(super) fn root(&self) -> CgroupRoot {
        CgroupRoot::new(&self.path_of(self.top()))
    }

    /// The path in the hierarchy, as in events.
    pub(super) fn path_of(&self, cgroup: &Path) -> String {
        self.cgroups.path_of(cgroup)
    }

    /// Starts a shell in the container's cgroup.
    pub(super) fn shell(&self, script: &str) -> Child {
        start_in(&self.container, Command::new("sh").args(["-c", script]))
    }

    /// Removes the cgroups when the last process in them has ended.
    pub(super) fn remove(&self) {
        self.cgroups.remove();
    }
}

/// Starts a program in a cgroup.
pub(super) fn start_in(cgroup: &Path, program: &Command) -> Child {
    within(cgroup, program).stdin(Stdio::piped()).spawn().unwrap()
}

/// Starts a process that ends when its input closes, and moves it into a cgroup.
///
/// `spawn` can return before `sched_process_exec` fires. If the process is moved at that moment, `pods_exec`
/// and `pods_attach` can both count it. To prevent this, the move waits until the process has echoed a byte.
pub(super) fn start_and_move_to(cgroup: &Path) -> Child {
    let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    fs::write(cgroup.join("cgroup.procs"), child.id().to_string()).unwrap();
    child
}

/// The ID of a cgroup, which is its inode number.
pub(super) fn id(cgroup: &Path) -> CgroupId {
    CgroupId(fs::metadata(cgroup).unwrap().ino())
}

pub(super) fn pid(child: &Child) -> Pid {
    Pid::new(i32::try_from(child.id()).unwrap()).unwrap()
}

/// The cgroup of an event.
pub(super) fn cgroup_of(event: &KernelEvent) -> Option<CgroupId> {
    match event {
        KernelEvent::CgroupCreated { id, .. }
        | KernelEvent::CgroupPopulated { id, .. }
        | KernelEvent::CgroupReleased(id) => Some(*id),
        KernelEvent::ProcessAttached(cgroup, _)
        | KernelEvent::ProcessExecuted(cgroup, _)
        | KernelEvent::ProcessExited(cgroup, _)
        | KernelEvent::FirstProcessExited(cgroup, ..)
        | KernelEvent::OomKilled(cgroup, _) => Some(*cgroup),
        KernelEvent::EventsLost(..) => None,
    }
}
