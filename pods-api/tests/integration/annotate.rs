//! Tests of `annotate` as a filter in a pipe. Some need root, because they move a process into a cgroup.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::process::{ChildStdout, Stdio};

use crate::cgroups::{CgroupDriver, Cgroups};
use crate::harness::{ChildGuard, Need, Server, Setup, TIMEOUT, can_run, eventually, stderr};
use crate::support::lookup::{C1, UID, file, pid, pod, serve, start_process_in};

const WEB: &str = "\tshop/web-node-1";

struct Filter(ChildGuard, BufReader<ChildStdout>);

impl Filter {
    fn start(server: &Server) -> Self {
        let mut command = server.client_command(&["annotate"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self(ChildGuard(child), output)
    }

    /// Writes one line, and returns what was added to it.
    fn added_to(&mut self, line: &str) -> String {
        writeln!(self.0.0.stdin.as_ref().unwrap(), "{line}").unwrap();
        let mut printed = String::new();
        self.1.read_line(&mut printed).unwrap();
        printed.trim_end_matches('\n').strip_prefix(line).unwrap_or_else(|| panic!("{printed:?}")).to_owned()
    }
}

#[test]
fn each_line_is_printed_as_it_comes_also_while_the_server_restarts() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let cgroup = cgroups.container(CgroupDriver::Systemd, UID, C1);
    let process = start_process_in(&cgroup);
    let mut server = serve(&cgroups, &[("web", UID)]);
    let mut filter = Filter::start(&server);
    let by_cgroup = format!("cgroup={}", cgroup.metadata().unwrap().ino());
    let by_pid = format!("pid={}", pid(&process));
    assert_eq!([&by_pid, &by_cgroup].map(|line| filter.added_to(line)), [WEB; 2]);
    assert_eq!(filter.added_to(&format!("pid={}", std::process::id())), "");

    server.stop();
    assert_eq!([&by_cgroup, "pid=1", "cgroup=1"].map(|line| filter.added_to(line)), [WEB, "", ""]);
    let without_server = server.client(&["annotate"]);
    assert_eq!(without_server.status.code(), Some(1));
    assert!(stderr(&without_server).contains("is the server running?"), "{without_server:?}");

    server.restart();
    let new = start_process_in(&cgroup);
    eventually("lookups to work again", TIMEOUT, || {
        (filter.added_to(&format!("pid={}", pid(&new))) == WEB).then_some(())
    });

    let Filter(mut child, output) = filter;
    drop(output);
    writeln!(child.0.stdin.as_ref().unwrap(), "nobody reads this").unwrap();
    assert!(eventually("the end of annotate", TIMEOUT, || child.0.try_wait().unwrap()).success());
}

#[test]
fn pod_that_was_deleted_before_the_start_is_found() {
    let server = Setup::new().manifest(&file("web"), &pod("web", UID)).start();
    server.remove_manifest(&file("web"));
    eventually("the deletion", TIMEOUT, || (server.metric("pods_api_tombstones") == Some(1.0)).then_some(()));
    assert_eq!(Filter::start(&server).added_to(UID), WEB);
}

#[test]
fn table_without_its_heading_gets_one_note() {
    let server = Setup::new().start();
    for (heading, rows, notes) in
        [("", 1, 1), ("", 300, 1), ("up 3 days\nUSER PID COMMAND\n", 300, 0), ("", 0, 0)]
    {
        let input = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&input, heading.to_owned() + &"root 1 init\n".repeat(rows)).unwrap();
        let output = server.client_command(&["annotate"]).stdin(input.reopen().unwrap()).output().unwrap();
        assert_eq!(stderr(&output).matches("--pid-column").count(), notes, "{heading:?} and {rows} rows");
    }
}

#[test]
fn access_rule_applies() {
    if !can_run(&[Need::Cgroups]) {
        return;
    }
    let cgroups = Cgroups::new();
    let process = start_process_in(&cgroups.container(CgroupDriver::Cgroupfs, UID, C1));
    for (rule, expected) in
        [("methods=watch", [WEB, ""]), ("methods=lookup", [WEB, WEB]), ("namespaces=other", ["", ""])]
    {
        let setup = Setup::new().argument(&cgroups.argument()).argument(&format!("--allow=uid=0,{rule}"));
        let server = setup.manifest(&file("web"), &pod("web", UID)).start();
        let mut filter = Filter::start(&server);
        assert_eq!(
            [UID, &format!("pid={}", pid(&process))].map(|line| filter.added_to(line)),
            expected,
            "{rule}"
        );
    }
}
