//! Our own commands and libraries cause no alert, under each example rule of the manual. This needs no node.

use std::io::Write as _;
use std::process::Stdio;

use tokio::runtime::Runtime;

use super::agents::{LibraryAgent, go_agent};
use crate::harness::{ChildGuard, Setup, TIMEOUT, eventually};
use crate::support::documents::read;

/// The commands, and the method without which each has no use.
const COMMANDS: [(&str, &str); 12] = [
    ("get pods -A", "list"),
    ("get pods -A -o json", "list"),
    ("get pods missing", "list"),
    ("get containers -A -o wide", "list"),
    ("get watches", ""),
    ("lookup --pid 1", "lookup"),
    ("lookup missing", "lookup"),
    ("lookup mnt:[1]", "lookup"),
    ("annotate", ""),
    ("whoami", ""),
    ("doctor", ""),
    ("version", ""),
];

#[test]
fn commands_and_libraries_cause_no_alert_under_the_rules_of_the_manual() {
    let Some(program) = go_agent() else { return };
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let page = read("docs/reference/access.md");
    let examples = page.lines().filter_map(|line| line.trim().strip_prefix("--allow ")?.split(' ').next());
    let options: Vec<_> = examples
        .map(|rule| rule.trim_matches('\''))
        .map(|rule| &rule[rule.find(',').unwrap_or(rule.len())..])
        .collect();
    assert!(options.len() >= 3, "{options:?}");
    for options in options {
        let rule = format!("--allow=uid={}{options}", rustix::process::geteuid().as_raw());
        let server = Setup::new().examples().argument(&rule).start();
        let methods = options.split(',').find_map(|option| option.strip_prefix("methods="));
        let allows = |method: &str| methods.is_none_or(|methods| methods.contains(method));
        let start = |command: &str| {
            let mut command = server.client_command(&command.split(' ').collect::<Vec<_>>());
            ChildGuard(
                command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(),
            )
        };
        let _watches = ["get pods -A -w", "get containers -A -w"].map(start);
        for (command, _) in COMMANDS.into_iter().filter(|(_, method)| allows(method)) {
            let mut child = start(command);
            // Most commands do not read this.
            let _ = child.0.stdin.take().unwrap().write_all(b"pid=1\ncgroup=1\n10.0.0.7\n0123456789abc\n");
            child.0.wait().unwrap();
        }
        for mut agent in LibraryAgent::both(&program, &server.socket(), "metadata.labels", ["", ""]) {
            eventually("the cache to sync", TIMEOUT, || agent.ask("list", "").is_array().then_some(()));
            // A rule that hides the IDs of containers does not allow their cache.
            for cgroup in ["1", "2"].into_iter().filter(|_| !options.contains("fields=")) {
                agent.ask("cgroup", cgroup);
            }
        }
        let (_, metrics) = server.http("/metrics");
        let fires = |line: &&str| match line.split(['{', ' ']).next().unwrap() {
            "pods_api_requests_rejected_total" | "kubelet_pod_watch_events_dropped_total" => {
                !line.ends_with(" 0")
            }
            "pods_api_check_ok" | "pods_api_ready" => !line.ends_with(" 1"),
            _ => false,
        };
        assert_eq!(metrics.lines().find(fires), None, "{rule}\n{}", server.log());
    }
}
