//! Creates, finds and enters the network and mount namespaces of the node.
//!
//! `state` is the directory on the machine that has all files of the node.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::Pid;

use crate::slot::Slot;
use crate::{NodeError, cgroups, lock, programs};

/// The address of the node, from a range that is reserved for documentation.
pub(crate) const NODE_ADDRESS: &str = "192.0.2.1";
/// The address of the service `kubernetes`. On this node, it is also the address of the API server.
pub(crate) const SERVICE_ADDRESS: &str = "10.0.0.1";

/// The directories that the node does not share with the machine.
const DIRECTORIES: [&str; 21] = [
    "/etc/cni/net.d",
    "/etc/containerd",
    "/etc/crio",
    "/etc/kubernetes",
    "/run/containerd",
    "/run/containers",
    "/run/crio",
    "/run/k0s",
    "/run/k3s",
    "/run/netns",
    "/run/nri",
    "/run/pods-api",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/crio",
    "/var/lib/etcd",
    "/var/lib/kubelet",
    "/var/lib/pods-api",
    "/var/log/containers",
    "/var/log/pods",
];

/// Lists the directories that nodes have created on the machine. The janitor of the last node removes them.
pub(crate) const MOUNT_POINTS: &str = "/var/lib/pods-api-testnode.mountpoints";
/// Guards that list and its directories. A node that starts holds it, and so does a janitor.
pub(crate) const MOUNT_POINTS_LOCK: &str = "/run/pods-api-testnode.mountpoints.lock";

const SCRIPT: &str = include_str!("namespaces.sh");
const POLL: Duration = Duration::from_millis(5);

/// Returns the path on the machine of a file that has `path` on the node.
pub(crate) fn outside(state: &Path, path: &Path) -> PathBuf {
    state.join("root").join(path.strip_prefix("/").unwrap_or(path))
}

/// Creates the namespaces. Returns the process that keeps them alive.
pub(crate) fn create(slot: Slot, is_in_container: bool) -> Result<Child, NodeError> {
    let state = slot.state();
    make_directories(&state)?;
    let cgroup = cgroups::node(slot)?;
    fs::create_dir(&cgroup).map_err(NodeError::at("creating", &cgroup))?;
    let log_path = state.join("namespaces.log");
    let log = File::create(&log_path).map_err(NodeError::at("creating", &log_path))?;
    let mut command = cgroups::command_in(&cgroup);
    command.args(["unshare", "--mount", "--net"]);
    if is_in_container {
        let script = container_script(slot);
        fs::write(&script, include_str!("container.sh")).map_err(NodeError::at("writing", &script))?;
        command.arg("sh").arg(script).args(["start", &slot.cgroup_root()]);
    }
    command
        .args(["sh", "-c", SCRIPT, "namespaces.sh"])
        .arg(state.join("root"))
        .args([NODE_ADDRESS, SERVICE_ADDRESS])
        .args(DIRECTORIES)
        .process_group(0)
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log);
    let mut keeper = command.spawn().map_err(NodeError::at("starting", "unshare"))?;
    while find(slot).is_none() {
        if keeper.try_wait().map_err(NodeError::at("waiting for", "unshare"))?.is_some() {
            return Err(NodeError::Namespaces { log: fs::read_to_string(&log_path).unwrap_or_default() });
        }
        thread::sleep(POLL);
    }
    Ok(keeper)
}

/// Whether the running node imitates one in a container.
pub(crate) fn is_in_container(slot: Slot) -> bool {
    container_script(slot).exists()
}

fn container_script(slot: Slot) -> PathBuf {
    slot.state().join("container.sh")
}

/// Finds the process that keeps the namespaces of the running node alive.
pub(crate) fn find(slot: Slot) -> Option<Pid> {
    // The end of the script.
    cgroups::find_process(slot, "sleep", |arguments| arguments.first() == Some(&&b"infinity"[..]))
}

/// Returns a command that runs on the node, in the directory in which the caller starts it.
pub(crate) fn enter(slot: Slot, program: impl AsRef<OsStr>) -> Result<Command, NodeError> {
    let state = slot.state();
    let keeper = find(slot).ok_or(NodeError::NotRunning)?.as_raw_nonzero();
    let mut command = cgroups::command_in(&cgroups::node(slot)?);
    let mut namespaces = "--mount --net";
    if is_in_container(slot) {
        command.arg("sh").arg(container_script(slot)).args(["join", &slot.cgroup_root()]);
        namespaces = "--mount --net --pid --cgroup";
    }
    // nsenter changes the directory, so the shell passes the one in which it was started.
    command.args([
        "sh",
        "-c",
        &format!("exec nsenter --target \"$0\" {namespaces} --wdns=\"$PWD\" -- \"$@\""),
    ]);
    command.arg(keeper.to_string()).arg(program.as_ref());
    let path = std::env::var_os("PATH").unwrap_or_default();
    let paths = [state.join("bin"), programs::directory()].into_iter().chain(std::env::split_paths(&path));
    command.env("PATH", std::env::join_paths(paths).unwrap_or(path));
    // Programs must find their credentials like on a normal node. The node's kubectl uses the
    // administrator's.
    command.env_remove("KUBECONFIG");
    // kubectl finds its cache by the address of the API server, which is the same on all nodes.
    command.env("KUBECACHEDIR", state.join("kubectl"));
    Ok(command)
}

/// Creates the directories of the node. Each is mounted over the machine's directory with the same path, so
/// this also creates those that the machine lacks.
fn make_directories(state: &Path) -> Result<(), NodeError> {
    // `state` exists already. So a janitor that gets the lock after this function removes no mount point.
    let lock = lock::open(MOUNT_POINTS_LOCK.as_ref())?;
    lock.lock().map_err(NodeError::at("locking", MOUNT_POINTS_LOCK))?;
    let mut missing = Vec::new();
    for directory in DIRECTORIES.map(Path::new) {
        let on_node = outside(state, directory);
        fs::create_dir_all(&on_node).map_err(NodeError::at("creating", &on_node))?;
        missing.extend(directory.ancestors().take_while(|path| !path.exists()));
    }
    missing.sort_unstable();
    missing.dedup();
    // Write the list first, in case one of them cannot be created.
    let list: String = missing.iter().map(|path| format!("{}\n", path.display())).collect();
    let file = File::options().append(true).create(true).open(MOUNT_POINTS);
    file.and_then(|mut file| file.write_all(list.as_bytes()))
        .map_err(NodeError::at("writing", MOUNT_POINTS))?;
    for path in missing {
        fs::create_dir(path).map_err(NodeError::at("creating", path))?;
    }
    Ok(())
}
