//! The server continues to serve while its disk or the pipe of its log is full.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{
    ChildGuard, Need, Server, Setup, TIMEOUT, binary, can_run, eventually, pod_manifest, succeed,
};

/// Starts a server whose state directory is a small file system with a copy of `before`, and otherwise full.
fn serve_with_full_disk(before: &Path, state: &Path) -> Server {
    let script = r#"mount -t tmpfs -o size=256k,mode=0700 none "$1" && cp -a "$0/." "$1" &&
        ! head -c 1M /dev/zero >"$1/filler" && shift && exec "$@""#;
    let paths = [before, state].map(|path| path.to_str().unwrap());
    tls_setup(state).within(&[&["unshare", "--mount", "sh", "-c", script], &paths[..]].concat()).start()
}

fn tls_setup(state: &Path) -> Setup {
    let kubeconfig = "{current-context: c, contexts: [{name: c, context: {cluster: c}}], \
                      clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}]}";
    let path = state.with_file_name("kubeconfig");
    fs::write(&path, kubeconfig).unwrap();
    Setup::new()
        .kubernetes()
        .argument("--kubernetes-listen=127.0.0.1:0")
        .argument(&format!("--state-dir={}", state.display()))
        .argument(&format!("--kubeconfig={}", path.display()))
}

/// Returns the HTTP status of a list over TLS, for a client with the files for agents.
fn status_over_tls(server: &Server, token: &str) -> String {
    let files = server.kubernetes_socket().with_file_name("agent");
    let kubeconfig =
        eventually("the files for agents", TIMEOUT, || fs::read_to_string(files.join("kubeconfig")).ok());
    let url = kubeconfig.lines().find_map(|line| line.trim().strip_prefix("server: ")).unwrap();
    let mut curl = Command::new("curl");
    curl.args(["--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--oauth2-bearer", token]);
    succeed(curl.arg("--cacert").arg(files.join("ca.crt")).arg(format!("{url}/api/v1/pods")))
}

#[test]
fn agents_are_served_over_tls_while_the_disk_is_full() {
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    let files = tempfile::tempdir().unwrap();
    let [before, state] = ["before", "state"].map(|name| files.path().join(name));
    fs::create_dir(&state).unwrap();
    assert!(tls_setup(&before).start().stop().success());
    // It has the port of the last start. Without it, the test does not depend on whether that is chosen
    // again.
    fs::remove_file(before.join("kubeconfig")).unwrap();

    let server = serve_with_full_disk(&before, &state);
    assert_eq!(status_over_tls(&server, &fs::read_to_string(before.join("token")).unwrap()), "200");
    server.wait_for_report("state/kubeconfig: No space left on device");

    let state = format!("/proc/{}/root{}", server.pid(), state.display());
    fs::remove_file(format!("{state}/filler")).unwrap();
    server.wait_for_report("[+]kubernetes ok");
    assert!(fs::exists(format!("{state}/kubeconfig")).unwrap());
}

#[test]
fn agents_are_served_over_tls_although_the_keys_cannot_be_saved_or_read() {
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    let files = tempfile::tempdir().unwrap();
    let [empty, state] = ["empty", "state"].map(|name| files.path().join(name));
    [&empty, &state].iter().for_each(|directory| fs::create_dir(directory).unwrap());
    assert_eq!(status_over_tls(&serve_with_full_disk(&empty, &state), "unknown"), "401");

    assert!(tls_setup(&state).start().stop().success());
    fs::write(state.join("ca/tls.key"), "").unwrap();
    let server = tls_setup(&state).start();
    assert_eq!(status_over_tls(&server, &fs::read_to_string(state.join("token")).unwrap()), "200");
    server.wait_for_report("the certificate authority changes with each start: ");
}

#[test]
fn server_serves_and_stops_while_nothing_reads_its_log() {
    let files = tempfile::tempdir().unwrap();
    let [manifests, socket] = ["manifests", "pods.sock"].map(|name| files.path().join(name));
    fs::create_dir(&manifests).unwrap();
    fs::write(manifests.join("web.json"), pod_manifest(&serde_json::json!({"name": "web"}))).unwrap();
    let serve = || {
        let (reader, mut writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        while writer.write(b"\n").is_ok() {}
        rustix::io::ioctl_fionbio(&writer, false).unwrap();
        let mut command = binary();
        command.args(["serve", "--sources=manifest", "--ebpf=off", "--node-name=n", "--socket"]).arg(&socket);
        command.arg("--manifests").arg(&manifests).stdin(Stdio::null()).stderr(writer);
        (ChildGuard(command.spawn().unwrap()), reader)
    };
    let is_served = || {
        let output =
            binary().args(["get", "pods", "-A", "-oname", "--socket"]).arg(&socket).output().unwrap();
        (output.stdout == b"pod/web-n\n").then_some(())
    };

    let (mut server, _unread) = serve();
    eventually("the pod", TIMEOUT, is_served);
    let (mut second, _also_unread) = serve();
    assert_eq!(
        eventually("a second server to fail", TIMEOUT, || second.0.try_wait().unwrap()).code(),
        Some(1)
    );
    kill_process(Pid::from_child(&server.0), Signal::TERM).unwrap();
    assert!(eventually("the end", TIMEOUT, || server.0.try_wait().unwrap()).success());

    let (_server, log) = serve();
    eventually("the pod", TIMEOUT, is_served);
    let mut lines = BufReader::new(log).lines();
    assert!(lines.any(|line| line.unwrap().contains(" serving ")), "the lines have waited for their reader");
}
