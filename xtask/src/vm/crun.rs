//! Runs the server on a node with the cgroups of most real nodes: cgroup v2, the systemd driver, and crun,
//! which runs processes in a cgroup below that of their container. The server gets no events from the
//! runtime, as with CRI-O.

use anyhow::Result;
use pods_api_testnode::programs;

use super::{Binaries, node, system};
use crate::files::FileTree;
use crate::package::{self, Platform};

/// crun talks to systemd through D-Bus.
pub(super) const PACKAGES: &[&str] = &["dbus", "crun", "bpftool"];

/// Returns the files of the node. Its script checks that an exit comes from the kernel, and that the pinned
/// map has the cgroup of a process.
pub(super) fn files(binaries: &Binaries) -> Result<Vec<u8>> {
    let files = FileTree::new()?;
    // The system has their libraries.
    for program in ["containerd", "containerd-shim-runc-v2", "ctr"] {
        files.copy(format!("/usr/bin/{program}"), format!("/usr/bin/{program}"), 0o755)?;
    }
    files.copy("/bin/busybox", "/usr/bin/busybox", 0o755)?;
    files.copy(programs::directory().join("kubelet"), "/usr/bin/kubelet", 0o755)?;
    let server = package::strip(&Platform::Native, &binaries.server, None)?;
    files.copy(server.path(), "/usr/bin/pods-api", 0o755)?;
    files.copy(system::KERNEL.module("overlay")?, "/overlay.ko", 0o644)?;
    let kubelet = include_str!("node/kubelet.yaml").replace("cgroupfs", "systemd");
    for (path, contents) in [
        ("/image.tar", &node::image()?[..]),
        ("/etc/containerd/config.toml", include_bytes!("crun/containerd.toml")),
        ("/etc/kubernetes/kubelet.yaml", kubelet.as_bytes()),
        ("/etc/kubernetes/manifests/web.yaml", include_bytes!("crun/web.yaml")),
        ("/etc/hosts", b"127.0.0.1 localhost\n"),
    ] {
        files.add(path, contents, 0o644)?;
    }
    system::with(PACKAGES, &files, include_str!("crun/check.sh"))
}
