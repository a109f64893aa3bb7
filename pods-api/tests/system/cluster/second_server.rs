//! A second server on a node, which does not see the kubelet's socket. So it works as it does before
//! Kubernetes 1.37.

use std::path::PathBuf;

use pods_api_testnode::{TestNode, stop_child};

use super::events::{EventLog, list_pods};
use super::served::TIMEOUT;
use crate::harness::{ChildGuard, eventually};

const SOCKET: &str = "/run/pods-api/second/pods-api.sock";
/// No other process has this group, so a firewall can select the server's packets.
pub(super) const GROUP: &str = "4207";

/// The server, and a watch that began with it. Its warnings are in the output of the test.
pub(super) struct SecondServer {
    process: ChildGuard,
    pub(super) socket: PathBuf,
    pub(super) events: EventLog,
}

impl SecondServer {
    pub(super) fn start(node: &TestNode) -> Self {
        let mut command = node.command("setpriv").unwrap();
        command.args([
            "--regid",
            GROUP,
            "--keep-groups",
            "pods-api",
            "serve",
            "--socket",
            SOCKET,
            "--log=warn",
        ]);
        command.args(["--sources=apiserver,manifest,cri", "--state-dir=/var/lib/kubelet/second-server"]);
        let (process, socket) = (ChildGuard(command.spawn().unwrap()), node.path(SOCKET));
        eventually("the second server to be ready", TIMEOUT, || list_pods(&socket).ok());
        Self { process, events: EventLog::watch(&socket), socket }
    }

    /// Stops the process for a while.
    pub(super) fn pause(&self, duration: std::time::Duration) {
        let signal = |signal| {
            rustix::process::kill_process(rustix::process::Pid::from_child(&self.process.0), signal).unwrap();
        };
        signal(rustix::process::Signal::STOP);
        std::thread::sleep(duration);
        signal(rustix::process::Signal::CONT);
    }

    /// Returns the watch of the old process.
    pub(super) fn restart(&mut self, node: &TestNode) -> EventLog {
        stop_child(&mut self.process.0, TIMEOUT);
        std::mem::replace(self, Self::start(node)).events
    }

    /// Waits until the check `readiness` of `pods-api doctor` has a text. Prints each change of the check.
    #[track_caller]
    pub(super) fn wait_for_readiness_check(&self, text: &str) {
        let mut last = String::new();
        eventually(&format!("doctor to print {text:?}"), TIMEOUT, || {
            let output =
                crate::harness::binary().args(["doctor", "--socket"]).arg(&self.socket).output().unwrap();
            let printed = String::from_utf8(output.stdout).unwrap();
            let line = printed.lines().find(|line| line.contains(" readiness ")).unwrap_or_default();
            if std::mem::replace(&mut last, line.to_owned()) != line {
                eprintln!("{line}");
            }
            line.contains(text).then_some(())
        });
    }
}
