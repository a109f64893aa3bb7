//! Tests `cargo xtask cluster` like a user runs it. Nothing remains, even if the command is killed.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use pods_api_testnode::{Need, NodeLock, can_run, cannot_run, programs};
use rustix::process::{Pid, Signal, kill_process};

fn xtask(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.arg("cluster").args(arguments).stdin(Stdio::null());
    command
}

fn run(command: &[&str]) -> Output {
    xtask(&["run", "--"]).args(command).output().unwrap()
}

#[test]
fn node_can_be_used_from_another_terminal_and_is_always_removed() {
    if !can_run(&[Need::Nextest, Need::Root]) {
        return;
    }
    if !programs::are_built() || !programs::is_oldest_installed() {
        return cannot_run("it needs both versions of Kubernetes");
    }
    let server = Path::new(env!("CARGO_BIN_EXE_xtask")).with_file_name("pods-api");
    assert!(server.exists(), "no {}: build the whole workspace first", server.display());
    for (signal, flag, version) in
        [(Signal::INT, None, programs::VERSION), (Signal::KILL, Some("--prebuilt"), programs::OLDEST_VERSION)]
    {
        // Wait until the node of another test is removed.
        drop(NodeLock::acquire().unwrap());
        let mut cluster = xtask(&["--binary", server.to_str().unwrap()]);
        let mut cluster = cluster.args(flag).stderr(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(cluster.stderr.take().unwrap()).lines().map(Result::unwrap);
        let mut lines = lines.inspect(|line| eprintln!("{line}"));
        let introduction: Vec<_> = lines.by_ref().take_while(|line| !line.starts_with("Ctrl-C")).collect();
        let lists = introduction.iter().filter(|line| line.ends_with(" get pods -A"));
        let lists: Vec<_> =
            lists.filter_map(|line| line.trim().strip_prefix("cargo xtask cluster ")).collect();
        assert_eq!(lists.len(), 2, "the command shows how to ask pods-api and the API server");
        for list in lists {
            let output = xtask(&list.split(' ').collect::<Vec<_>>()).output().unwrap();
            let pods = String::from_utf8_lossy(&output.stdout);
            for name in ["web-", "agent-", "report-", "proxy-node-1"] {
                assert!(pods.contains(name), "{list}: no {name} in {output:?}");
            }
        }
        assert!(String::from_utf8(run(&["kubelet", "--version"]).stdout).unwrap().contains(version));
        let in_shell = run(&["sh", "-c", "kubectl get nodes --output=name"]);
        assert_eq!(String::from_utf8_lossy(&in_shell.stdout), "node/node-1\n", "{in_shell:?}");
        assert!(run(&["grpcurl", "-version"]).status.success());
        kill_process(Pid::from_child(&cluster), signal).unwrap();
        let status = cluster.wait().unwrap();
        assert_eq!(status.success(), signal == Signal::INT, "{status}");
        // After a kill, the node is removed in the background. The lock is free when the node is removed.
        drop(NodeLock::acquire().unwrap());
        let output = run(&["true"]);
        assert!(!output.status.success());
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(message.contains("no test node is running"), "{message}");
        assert!(!Path::new("/var/lib/pods-api-testnode").exists(), "files are left");
    }
}
