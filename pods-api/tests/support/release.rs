//! What the releases have recorded in `tests/release`, and the requests whose answers they record.

pub(crate) mod agent;
pub(crate) mod offered;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kube_client::config::Kubeconfig;
use tempfile::TempDir;

use crate::harness::{Server, Setup, root, succeed};

/// A file or directory below `tests/release`.
pub(crate) fn recorded(name: &str) -> PathBuf {
    root().join("pods-api/tests/release").join(name)
}

/// The URL of the server that [`start`] has started with these files.
pub(crate) fn address(files: &TempDir) -> String {
    let config = Kubeconfig::read_from(files.path().join("state/kubeconfig")).unwrap();
    config.clusters[0].cluster.as_ref().unwrap().server.clone().unwrap()
}

/// Starts a program with every source and socket, and a copy of the release's state directory. No source
/// answers. The copy says that it is from this boot, so its containers still run.
pub(crate) fn start(program: &Path, release: &Path) -> (Server, TempDir) {
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    start_with_state_of_boot(program, release, boot_id.trim())
}

/// Like [`start`], but the copy has this boot ID, if the release records one.
pub(crate) fn start_with_state_of_boot(program: &Path, release: &Path, boot_id: &str) -> (Server, TempDir) {
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).display().to_string();
    succeed(Command::new("cp").arg("-r").arg(release.join("state")).arg(path("state")));
    if let Ok(record) = fs::read_to_string(path("state/pods.boot")) {
        let recorded_id = record.lines().nth(2).unwrap();
        fs::write(path("state/pods.boot"), record.replace(recorded_id, boot_id)).unwrap();
    }
    // Nothing listens on port 1.
    let kubeconfig = "{apiVersion: v1, kind: Config, current-context: c,
        contexts: [{name: c, context: {cluster: c, user: u}}],
        clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}], users: [{name: u, user: {token: t}}]}";
    fs::write(path("kubeconfig"), kubeconfig).unwrap();
    let setup = Setup::new().kubernetes().without_rate_limit().arguments(&[
        "--sources=apiserver,upstream,manifest,cri",
        "--require=apiserver,manifest",
        "--kubernetes-listen=127.0.0.1:0",
        &format!("--allow=uid={}", rustix::process::geteuid().as_raw()),
        "--allow=namespace=default",
        &format!("--state-dir={}", path("state")),
        &format!("--kubeconfig={}", path("kubeconfig")),
        &format!("--kubelet-socket={}", path("kubelet/pods-api.sock")),
        &format!("--cri-socket={}", path("cri.sock")),
    ]);
    // The first argument of the script is the program under test.
    let server = setup.within(&["sh", "-c", "shift; exec \"$0\" \"$@\"", program.to_str().unwrap()]).start();
    (server, files)
}
