//! Runs the server on a typical Kubernetes node: cgroup v2 with all controllers, containerd and the real
//! kubelet.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use pods_api_testnode::{Image, programs};

use super::kernel::Kernel;
use super::{Binaries, machine};

/// The kernel of the Debian release that the installed containerd comes from.
pub(super) const KERNEL: Kernel = Kernel::V6_1;
/// Modules for containers and their network. Each comes after its dependencies.
pub(super) const MODULES: [&str; 5] = ["overlay", "llc", "stp", "bridge", "veth"];
/// Debian's containerd and the programs that it starts.
const PROGRAMS: [&str; 7] = [
    "/usr/bin/containerd",
    "/usr/bin/containerd-shim-runc-v2",
    "/usr/bin/ctr",
    "/usr/sbin/runc",
    "/usr/lib/cni/bridge",
    "/usr/lib/cni/host-local",
    "/usr/lib/cni/loopback",
];

/// Returns the files of the node. Its script checks that the server uses eBPF and io_uring, and finds the
/// node's pod and its process.
pub(super) fn files(binaries: &Binaries) -> Result<Vec<u8>> {
    let main = format!("MODULES='{}'\n{}", MODULES.join(" "), include_str!("node/main.sh"));
    let files = machine::files(&binaries.platform, &main)?;
    for directory in ["/mnt", "/run", "/root", "/var/lib", "/var/log"] {
        fs::create_dir_all(files.path(directory))?;
    }
    for program in PROGRAMS {
        files.add_program(Path::new(program), program)?;
    }
    files.add_program(&programs::directory().join("kubelet"), "/usr/bin/kubelet")?;
    files.add_built_program(&binaries.platform, &binaries.server, "/usr/bin/pods-api")?;
    for module in MODULES {
        files.copy(KERNEL.module(module)?, format!("/lib/modules/{module}.ko"), 0o644)?;
    }
    for (path, contents) in [
        ("/image.tar", &image()?[..]),
        ("/etc/containerd/config.toml", include_bytes!("node/containerd.toml")),
        ("/etc/cni/net.d/10-pods.conflist", include_bytes!("node/network.conflist")),
        ("/etc/kubernetes/kubelet.yaml", include_bytes!("node/kubelet.yaml")),
        ("/etc/kubernetes/manifests/web.yaml", include_bytes!("node/web.yaml")),
        // containerd and the kubelet need these files.
        ("/etc/hosts", b"127.0.0.1 localhost\n"),
        ("/etc/resolv.conf", b""),
        ("/etc/passwd", b"root:x:0:0:root:/root:/bin/sh\n"),
        ("/etc/machine-id", b"0123456789abcdef0123456789abcdef\n"),
    ] {
        files.add(path, contents, 0o644)?;
    }
    files.archive()
}

/// Creates a container image that contains only busybox. The pod uses it, and so does its sandbox, which runs
/// the entry point.
pub(super) fn image() -> Result<Vec<u8>> {
    let archive = tempfile::NamedTempFile::new().context("creating a file")?;
    let mut image = Image::new("localhost/busybox:1", &["/bin/busybox", "sleep", "1000000"]);
    image.program("/bin/busybox".as_ref(), "/bin/busybox".as_ref())?;
    for program in ["/bin/httpd", "/bin/sh", "/bin/tail"] {
        image.link(program.as_ref(), "busybox")?;
    }
    image.write(archive.path())?;
    fs::read(archive.path()).context("reading the image")
}
