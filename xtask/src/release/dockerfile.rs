//! Builds the Dockerfile with buildah, and checks that the server in its image loads the eBPF programs. The
//! base image comes from mmdebstrap, so the check needs no registry.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::debian::create_system;
use crate::setup::{self, Purpose};
use crate::shell::{self, in_root, read_output, root, say, target};

const BASE: &str = "localhost/debian:12";
const IMAGE: &str = "localhost/pods-api:check";

/// The check is about the Dockerfile. Optimizing the program would make it four times as long.
const WITHOUT_OPTIMIZATION: [&str; 4] = ["OPT_LEVEL=0", "LTO=off", "CODEGEN_UNITS=4", "DEBUG=false"];

/// Runs the server of the root file system `$0` until it listens, and prints its log.
const SERVE: &str = r#"
for directory in dev proc sys; do mount --rbind "/$directory" "$0/$directory"; done
mount -t bpf bpf "$0/sys/fs/bpf"
timeout 30 chroot "$0" /usr/local/bin/pods-api serve --ebpf require --sources manifest --manifests /tmp \
    --node-name check --socket /run/pods-api.sock 2>&1 | sed '/ serving /q'
"#;

pub(super) fn run() -> Result<()> {
    setup::ensure(Purpose::Dockerfile)?;
    let scratch = tempfile::tempdir_in(target()).context("creating a scratch directory")?;
    let buildah = |arguments: &[&str]| buildah(scratch.path(), arguments);
    let mount = |container: &str| {
        Ok::<_, anyhow::Error>(read_output(&mut buildah(&["mount", container]))?.trim().to_owned())
    };

    shell::run(&mut buildah(&["from", "--name=base", "scratch"]))?;
    create_system(mount("base")?.as_ref(), &[])?;
    let variables = WITHOUT_OPTIMIZATION.map(|setting| format!("--env=CARGO_PROFILE_RELEASE_{setting}"));
    shell::run(buildah(&["config"]).args(variables).arg("base"))?;
    shell::run(&mut buildah(&["commit", "--quiet", "--rm", "base", BASE]))?;
    let base = format!("--build-arg=BASE={BASE}");
    let build = ["build", "--layers", "--isolation=chroot", "--pull-never", &base, "--tag", IMAGE, "."];
    shell::run(&mut buildah(&build))?;
    let _edit = tempfile::NamedTempFile::new_in(root().join("pods-api/src"))?;
    say("building again after an edit");
    let again = buildah(&build).output()?;
    let log = String::from_utf8_lossy(&again.stderr);
    let is_cached = log.contains("Compiling pods-api ") && !log.contains("Compiling tokio ");
    ensure!(again.status.success() && is_cached, "the second build must compile only our crates:\n{log}");

    let format = "--format={{.OCIv1.Config.Entrypoint}} {{.OCIv1.Config.Env}}";
    let configuration = read_output(&mut buildah(&["inspect", "--type=image", format, IMAGE]))?;
    for expected in ["[/usr/local/bin/pods-api]", "PATH=/usr/local/bin:", "PODS_API_ADMIN=127.0.0.1:9477"] {
        ensure!(configuration.contains(expected), "the image lacks {expected}: {configuration}");
    }
    shell::run(&mut buildah(&["from", "--name=server", "--pull-never", IMAGE]))?;
    let log = read_output(in_root("unshare").args(["--mount", "sh", "-ec", SERVE]).arg(mount("server")?))?;
    ensure!(
        log.contains("attached the eBPF programs") && log.contains(" serving "),
        "the server has logged:\n{log}"
    );
    Ok(())
}

/// A command of buildah that keeps all images in `directory`. The driver `vfs` mounts nothing that could
/// outlast a failure.
fn buildah(directory: &Path, arguments: &[&str]) -> Command {
    let mut buildah = in_root("buildah");
    buildah.arg("--storage-driver=vfs").arg("--root").arg(directory.join("images"));
    buildah.arg("--runroot").arg(directory.join("run")).args(arguments);
    buildah
}
