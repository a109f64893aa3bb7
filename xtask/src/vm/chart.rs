//! Installs the chart on a node as production has it: cgroup v2 alone, systemd, AppArmor and containerd 2.x.
//! The control plane is that of a test node. The machine has a disk for `/var/lib`, and boots twice.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use pods_api_testnode::{Component, NODE_NAME, TestNode, programs};

use super::machine::{self, MachineRun};
use super::{Binaries, Kernel, node, system};
use crate::files::FileTree;
use crate::setup::{self, Purpose};
use crate::shell::{self, in_root, root};

const PACKAGES: &[&str] = &["apparmor", "bpftool", "curl", "dbus", "runc"];
/// The oldest kernel that grants a short time slice.
const KERNEL: Kernel = Kernel::V6_12;
/// Modules for the disk and the network. Each comes after its dependencies.
const MODULES: [&str; 4] = ["virtio_blk", "failover", "net_failover", "virtio_net"];
/// The time limit for each boot. The script gives up earlier.
const SECONDS: &str = "1500";

/// Returns the first run if it has failed, and otherwise that after the reboot.
pub(super) fn run(binaries: &Binaries) -> Result<MachineRun> {
    setup::ensure(Purpose::Test)?;
    let mut cluster = TestNode::start()?;
    cluster.stop_component(Component::Kubelet);
    cluster.kubectl(&["delete", "node", NODE_NAME])?;
    let scratch = tempfile::tempdir().context("creating a scratch directory")?;
    cluster.invite_machine(scratch.path())?;
    let credentials = scratch.path().join("root");
    let disk = scratch.path().join("disk");
    shell::run(
        in_root("mkfs.ext4")
            .args(["-q", "-E", "lazy_itable_init=0", "-d"])
            .arg(credentials.join("var/lib"))
            .arg(&disk)
            .arg("4G"),
    )?;
    let files = files(binaries, &cluster, &credentials)?;
    let disk = format!("file={},format=raw,if=virtio,cache=unsafe", disk.display());
    let devices =
        ["-drive", &disk, "-nic", "tap,ifname=worker0,script=no,downscript=no,model=virtio-net-pci"];
    let boot = || {
        machine::run_with(
            cluster.command("timeout")?,
            SECONDS,
            &devices,
            "",
            &binaries.platform,
            KERNEL,
            &files,
        )
    };
    let first = boot()?;
    if !first.has_passed {
        return Ok(first);
    }
    boot().map(|second| MachineRun { elapsed: first.elapsed + second.elapsed, ..second })
}

fn files(binaries: &Binaries, cluster: &TestNode, credentials: &Path) -> Result<Vec<u8>> {
    let files = FileTree::new()?;
    let containerd = programs::containerd_directory(programs::CONTAINERD_SUITE);
    let tools = [
        ["kubelet", "kubectl", "crictl"].map(|name| programs::directory().join(name)),
        ["containerd", "containerd-shim-runc-v2", "ctr"].map(|name| containerd.join(name)),
        ["bridge", "host-local", "loopback"].map(|name| Path::new("/usr/lib/cni").join(name)),
        [programs::helm(), setup::grpcurl(), "/bin/busybox".into()],
    ];
    for tool in tools.as_flattened() {
        files.copy(tool, Path::new("/usr/bin").join(tool.file_name().unwrap_or_default()), 0o755)?;
    }
    for (number, module) in MODULES.into_iter().chain(node::MODULES).enumerate() {
        files.copy(KERNEL.module(module)?, format!("/modules/{number:02}.ko.xz"), 0o644)?;
    }
    let agent = root().join("pods-api/tests/clients/agents/watcher.yaml");
    shell::run(
        in_root("cp")
            .args(["-r", "deploy", "README.md", "docs/proxy/overview.md"])
            .args(["docs/reference/grpc.md", "docs/reference/bpf-map.md"])
            .args([agent, credentials.join("etc"), files.path("/")]),
    )?;
    if let Some(release) = &binaries.release {
        files.copy(release.find(".tar")?, "/images/pods-api.tar", 0o644)?;
        fs::remove_dir_all(files.path("/deploy/helm/pods-api"))?;
        shell::run(
            in_root("tar").arg("-xf").arg(release.find(".tgz")?).current_dir(files.path("/deploy/helm")),
        )?;
    } else {
        let mut image = in_root(binaries.server.with_file_name("xtask"));
        image.args(["image", "--binary"]).arg(&binaries.server);
        shell::run(image.arg("--output").arg(files.path("/images")))?;
    }
    let of_cluster =
        |path: &str| fs::read_to_string(cluster.path(path)).with_context(|| format!("reading {path}"));
    let kubelet = of_cluster("/var/lib/kubelet/config.yaml")?;
    let network = of_cluster("/etc/cni/net.d/10-pods.conflist")?.replace("10.244.", "10.246.");
    for (path, contents) in [
        ("/images/busybox.tar", &node::image()?[..]),
        ("/etc/containerd/config.toml", include_bytes!("chart/containerd.toml")),
        ("/etc/cni/net.d/10-pods.conflist", network.as_bytes()),
        ("/etc/kubernetes/kubelet.yaml", kubelet.as_bytes()),
        ("/etc/crictl.yaml", b"runtime-endpoint: unix:///run/containerd/containerd.sock\ntimeout: 120\n"),
        ("/etc/hosts", b"127.0.0.1 localhost\n"),
    ] {
        files.add(path, contents, 0o644)?;
    }
    system::with(PACKAGES, &files, include_str!("chart/check.sh"))
}
