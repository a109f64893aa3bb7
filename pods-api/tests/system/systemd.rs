//! Restarts and crashes under systemd. `cargo xtask vm --package` tests the whole unit on a booted system.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use tonic::Code;

use crate::cgroups::Cgroups;
use crate::harness::{
    Need, Server, Setup, TIMEOUT, binary, can_run, cannot_run, eventually, root, stderr, succeed,
};
use crate::raw::{LIST, RawClient};
use crate::support::handover::load::Versions;
use crate::support::handover::{Shared, change_pods};

/// A systemd of its own, with pods-api as its service.
struct Service {
    /// Its process is the parent of systemd. Its log is that of all servers.
    server: Server,
    directory: PathBuf,
    _cgroups: Cgroups,
}

impl Service {
    fn start(shared: &Shared, setup: Setup) -> Option<Self> {
        if !Path::new("/lib/systemd/systemd").exists() {
            cannot_run("it needs systemd");
            return None;
        }
        let (cgroups, directory) = (can_run(&[Need::Root]).then(Cgroups::new)?, shared.path("systemd"));
        let script = root().join("pods-api/tests/system/systemd.sh");
        let wrapper =
            [Path::new("sh"), &script, &directory, cgroups.root(), &root().join("deploy/pods-api.service")]
                .map(|word| word.to_str().unwrap().to_owned());
        let server = setup.within(&wrapper.each_ref().map(String::as_str)).start();
        Some(Self { server, directory, _cgroups: cgroups })
    }

    #[track_caller]
    fn systemctl(&self, arguments: &[&str]) -> String {
        let namespaces = format!("/proc/{}/ns", self.server.pid());
        let mut command = Command::new("nsenter");
        command.args([format!("--mount={namespaces}/mnt"), format!("--pid={namespaces}/pid_for_children")]);
        command
            .args(["systemctl", "--user"])
            .args(arguments)
            .env("XDG_RUNTIME_DIR", self.directory.join("run"));
        succeed(&mut command)
    }

    #[track_caller]
    fn wait_for(&self, property: &str, value: &str) {
        eventually(&format!("{property} to be {value}"), 3 * TIMEOUT, || {
            (self.systemctl(&["show", "--value", "--property", property, "pods-api"]).trim() == value)
                .then_some(())
        });
    }

    /// Waits until so many servers have completed their start.
    #[track_caller]
    fn wait_for_server(&self, number: usize) {
        eventually(&format!("server {number} to serve"), 3 * TIMEOUT, || {
            (self.server.log().matches(" serving version=").count() == number).then_some(())
        });
    }

    /// Changes the arguments of the next server.
    fn replace_argument(&self, old: &Path, new: &str) {
        let unit = self.directory.join("systemd/user/pods-api.service");
        fs::write(&unit, fs::read_to_string(&unit).unwrap().replace(old.to_str().unwrap(), new)).unwrap();
        self.systemctl(&["daemon-reload"]);
    }
}

#[test]
fn restarts_under_load_fail_no_call() {
    let (shared, mut versions) = (Shared::new(), Versions::new());
    let Some(service) = Service::start(&shared, shared.setup()) else { return };
    service.wait_for("NFileDescriptorStore", "6");
    change_pods(&service.server, 0, &mut versions);
    let load = shared.load(&service.server);
    load.expect(&versions);
    for round in 1..=3 {
        change_pods(&service.server, round, &mut versions);
        service.systemctl(&["restart", "pods-api"]);
        load.expect(&versions);
    }
    service.wait_for_server(4);
    load.report();
}

#[test]
fn client_waits_over_a_crash_until_the_next_server_is_ready() {
    let shared = Shared::new();
    let Some(service) = Service::start(&shared, shared.setup().examples()) else { return };
    let socket = service.server.socket();
    service.wait_for("NFileDescriptorStore", "6");
    service.replace_argument(&shared.kubelet_socket(), "off");
    service.systemctl(&["kill", "--signal=KILL", "pods-api"]);
    // systemd waits a second before it starts the next server.
    eventually("the end of the server", TIMEOUT, || {
        let state = service.systemctl(&["show", "--property=SubState,NRestarts", "pods-api"]);
        (state.contains("auto-restart") || state.contains("NRestarts=1")).then_some(())
    });
    let mut waiting = RawClient::over(UnixStream::connect(&socket).unwrap(), &[]);
    let call = waiting.call(LIST, &[], &[]);
    // A socket that nobody serves would let its clients wait for ever.
    service.wait_for("NFileDescriptorStore", "5");
    let answer = waiting.finish(call);
    assert!(answer.code() == Code::Ok && !answer.messages()[0].is_empty(), "{answer:?}");

    service.wait_for_server(2);
    let mut second = binary();
    second.args(["serve", "--ebpf=off", "--socket"]).arg(socket).arg("--state-dir").arg(shared.path("state"));
    let second = second.output().unwrap();
    assert!(stderr(&second).contains("it is a service of systemd"), "{second:?}");
    assert_eq!(second.status.code(), Some(1));
}

#[test]
fn server_that_does_not_become_ready_tells_the_waiting_clients_why() {
    let shared = Shared::new();
    // The server does not see the processes of this test.
    let Some(service) = Service::start(&shared, shared.plain().argument("--allow=uid=0")) else { return };
    service.wait_for("NFileDescriptorStore", "2");
    service.replace_argument(&service.server.manifests(), "/dev/null");
    service.systemctl(&["restart", "pods-api"]);
    service.wait_for_server(2);
    let answer = RawClient::connect(&service.server.socket()).run(LIST, &[], &[]);
    assert_eq!(answer.code(), Code::FailedPrecondition);
}
