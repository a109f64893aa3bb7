//! The cgroups of a node.
//!
//! Every process that is started on the node joins the node's cgroup, and so do its children. Only the
//! processes of pods are below `kubepods`. So the node can be found and removed without files with process
//! IDs.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Pid;

use crate::NodeError;
use crate::slot::Slot;

/// Returns where cgroup v2 is mounted: `/sys/fs/cgroup`, or `/sys/fs/cgroup/unified` in hybrid mode.
///
/// # Errors
///
/// It is not mounted.
pub fn mount() -> Result<PathBuf, NodeError> {
    let mount = mounts("cgroup2")?.into_iter().next();
    mount.ok_or_else(|| NodeError::Missing { missing: "cgroup v2 is not mounted".to_owned() })
}

/// Returns where file systems of one type are mounted.
fn mounts(kind: &str) -> Result<Vec<PathBuf>, NodeError> {
    let path = Path::new("/proc/self/mounts");
    let mounts = fs::read_to_string(path).map_err(NodeError::at("reading", path))?;
    let lines = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    Ok(lines.filter(|fields| fields.get(2) == Some(&kind)).map(|fields| fields[1].into()).collect())
}

/// Returns a command that joins a cgroup and then becomes another program. Add that program and its
/// arguments.
pub fn command_in(cgroup: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "echo $$ >\"$0\" && exec \"$@\""]).arg(cgroup.join("cgroup.procs"));
    command
}

/// The cgroup that processes of the node join.
pub(crate) fn node(slot: Slot) -> Result<PathBuf, NodeError> {
    Ok(mount()?.join(slot.name()))
}

/// Creates the cgroup root of a numbered node in every hierarchy. The kubelet does not start without it.
pub(crate) fn create_root(slot: Slot) -> Result<(), NodeError> {
    let mut hierarchies = mounts("cgroup")?;
    let unified = mount()?;
    if hierarchies.is_empty() {
        // In cgroup v2, a cgroup has only the controllers that its parent enables. The kubelet names any that
        // it lacks.
        let controllers = fs::read_to_string(unified.join("cgroup.controllers")).unwrap_or_default();
        for controller in controllers.split_whitespace() {
            let _ = fs::write(unified.join("cgroup.subtree_control"), format!("+{controller}"));
        }
    }
    hierarchies.retain(|hierarchy| hierarchy.starts_with("/sys/fs/cgroup"));
    for root in hierarchies.iter().chain([&unified]).map(|hierarchy| hierarchy.join(slot.pods())) {
        fs::create_dir_all(&root).map_err(NodeError::at("creating", &root))?;
    }
    Ok(())
}

/// Fails if processes run in the cgroups of the node's pods, although the node does not run.
pub(crate) fn check_no_pods(slot: Slot) -> Result<(), NodeError> {
    let pods = mount()?.join(slot.pods());
    let pids = all_processes_in(&pods);
    if pids.is_empty() {
        return Ok(());
    }
    let names = pids.iter().take(5).map(|pid| pid.as_raw_nonzero()).map(|pid| {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        format!("{pid} {}", name.trim_end())
    });
    Err(NodeError::OtherPods { processes: names.collect::<Vec<_>>().join(", "), cgroup: pods })
}

/// Returns the processes of the node and of its pods.
pub(crate) fn processes(slot: Slot) -> Vec<Pid> {
    let Ok(mount) = mount() else { return Vec::new() };
    [slot.name(), slot.pods()].iter().flat_map(|name| all_processes_in(&mount.join(name))).collect()
}

/// Returns the processes of the node's pods.
pub(crate) fn pod_processes(slot: Slot) -> Result<Vec<Pid>, NodeError> {
    Ok(all_processes_in(&mount()?.join(slot.pods())))
}

/// Removes the cgroups of the node's pods from every hierarchy. Returns whether all are gone.
pub(crate) fn remove_pods(slot: Slot) -> Result<bool, NodeError> {
    let hierarchies = [mounts("cgroup")?, vec![mount()?]].concat();
    Ok(hierarchies.iter().all(|hierarchy| remove_pods_below(&hierarchy.join(slot.pods()), false)))
}

fn remove_pods_below(cgroup: &Path, is_of_pod: bool) -> bool {
    let mut children =
        fs::read_dir(cgroup).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir());
    children.all(|child| {
        remove_pods_below(&child.path(), is_of_pod || child.file_name().as_bytes().starts_with(b"pod"))
    }) && (!is_of_pod || fs::remove_dir(cgroup).is_ok())
}

/// Returns the processes in a cgroup and in those below it.
fn all_processes_in(cgroup: &Path) -> Vec<Pid> {
    let processes = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    let mut pids: Vec<_> = processes.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)).collect();
    for entry in fs::read_dir(cgroup).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            pids.extend(all_processes_in(&entry.path()));
        }
    }
    pids
}

/// Finds the process of the node that runs `program` with matching arguments. Ignores the processes of pods.
pub(crate) fn find_process(slot: Slot, program: &str, matches: impl Fn(&[&[u8]]) -> bool) -> Option<Pid> {
    // The second cgroup exists if the node is in a container.
    let cgroups = [node(slot).ok()?, mount().ok()?.join(slot.pods()).join("init.scope")];
    cgroups.iter().flat_map(|cgroup| all_processes_in(cgroup)).find(|pid| {
        let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
        let words: Vec<_> = line.split(|byte| *byte == 0).collect();
        Path::new(OsStr::from_bytes(words[0])).file_name() == Some(OsStr::new(program))
            && matches(&words[1..])
    })
}
