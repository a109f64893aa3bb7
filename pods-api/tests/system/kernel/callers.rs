//! Tests of how a server with eBPF identifies callers. `cargo xtask vm` runs them on kernels without
//! SO_PEERPIDFD, too.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use pods_api_common::{ProcessEntry, TrackedCgroup};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde_json::json;

use super::pod::id;
use super::{MountNamespace, can_load};
use crate::cgroups::{CgroupDriver, Cgroups};
use crate::harness::{Server, TIMEOUT, eventually};
use crate::support::access::{SuspendedServer, ask, connect_if_asked, connected_by};

pub(super) const AGENT: &str = "7c0f6a52-0000-4000-8000-0000000000a1";
pub(super) const BANK: &str = "7c0f6a52-0000-4000-8000-0000000000b2";
pub(super) const CONTAINER: &str = "c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00c0ffee00";
const AGENT_RULE: &str = "serviceaccount=monitoring/agent";

/// A server with eBPF and two pods, each with a rule of its own.
pub(super) struct Fixture {
    pub(super) server: Server,
    pub(super) mounts: MountNamespace,
    pub(super) cgroups: Cgroups,
}

impl Fixture {
    /// `None` if this machine cannot load the programs, or if this process is a client that a test has
    /// started.
    pub(super) fn start() -> Option<Self> {
        if connect_if_asked() || !can_load() {
            return None;
        }
        let manifest = |namespace: &str, uid: &str| {
            let containers = json!([{"name": "main", "image": "registry.example/main:1"}]);
            json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": "web", "namespace": namespace, "uid": uid},
                "spec": {"serviceAccountName": "agent", "containers": containers}})
            .to_string()
        };
        let (mounts, cgroups) = (MountNamespace::new(), Cgroups::new());
        let server = mounts
            .setup()
            .manifest("agent.json", &manifest("monitoring", AGENT))
            .manifest("bank.json", &manifest("bank", BANK))
            .argument(&cgroups.argument())
            .argument(&format!("--allow={AGENT_RULE};namespace=bank;uid=0"))
            .without_rate_limit()
            .start();
        Some(Self { server, mounts, cgroups })
    }

    /// Creates the cgroup of a container, and waits until the server knows it.
    pub(super) fn container(&self, pod: &str) -> PathBuf {
        let containers = || self.server.metric("pods_api_kernel_cgroups{kind=\"containers\"}");
        let before = containers();
        let cgroup = self.cgroups.container(CgroupDriver::Systemd, pod, CONTAINER);
        eventually("the server to know the cgroup", TIMEOUT, || (containers() > before).then_some(()));
        cgroup
    }

    /// Starts a process in a cgroup. Returns the pod and the rule that the server finds for it.
    fn caller_in(&self, test: &str, cgroup: &Path) -> (String, String) {
        let (connection, _stays) = connected_by(test, &self.server, cgroup, true);
        let me = ask(connection);
        assert!(me.known && !me.executable.is_empty(), "{me:?}");
        (me.pod_uid, me.rule)
    }
}

/// A process with a chosen ID that does nothing. Dropping this ends it.
pub(super) struct Successor(Pid);

impl Successor {
    /// Creates the process directly in a cgroup. Unlike `ns_last_pid`, this does not affect the IDs of other
    /// processes.
    pub(super) fn start(pid: u32, cgroup: &Path) -> Self {
        const CLONE_INTO_CGROUP: u64 = 1 << 33;
        let cgroup = File::open(cgroup).unwrap();
        // `struct clone_args`, see clone(2).
        let mut arguments = [0_u64; 11];
        (arguments[0], arguments[4]) = (CLONE_INTO_CGROUP, libc::SIGCHLD as u64);
        (arguments[8], arguments[9], arguments[10]) = (&raw const pid as u64, 1, cgroup.as_raw_fd() as u64);
        // SAFETY: the arguments are valid for their size. Like that of `fork`, the child only makes system
        // calls.
        let child = unsafe { libc::syscall(libc::SYS_clone3, arguments.as_ptr(), size_of_val(&arguments)) };
        if child == 0 {
            let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
            loop {
                rustix::event::pause();
            }
        }
        assert_eq!(child, i64::from(pid), "{}", std::io::Error::last_os_error());
        Self(Pid::from_raw(pid.cast_signed()).unwrap())
    }
}

impl Drop for Successor {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::KILL);
        let _ = waitpid(Some(self.0), WaitOptions::empty());
    }
}

#[test]
fn new_process_in_a_pod_is_admitted_by_its_service_account() {
    let name = "kernel::callers::new_process_in_a_pod_is_admitted_by_its_service_account";
    let Some(fixture) = Fixture::start() else { return };
    let agent = fixture.container(AGENT);
    assert_eq!(fixture.caller_in(name, &agent), (AGENT.into(), AGENT_RULE.into()));
    let of_crun = agent.join("container");
    std::fs::create_dir(&of_crun).unwrap();
    assert_eq!(fixture.caller_in(name, &of_crun), (AGENT.into(), AGENT_RULE.into()));
    let service = fixture.cgroups.create("system.slice/agent.service");
    assert_eq!(fixture.caller_in(name, &service), (String::new(), "uid=0".into()));
}

#[test]
fn connection_never_gets_the_rights_of_a_process_that_reuses_its_pid() {
    let name = "kernel::callers::connection_never_gets_the_rights_of_a_process_that_reuses_its_pid";
    let Some(fixture) = Fixture::start() else { return };
    let (agent, bank) = (fixture.container(AGENT), fixture.container(BANK));
    let host = fixture.cgroups.create("system.slice/agent.service");
    let processes = fixture.mounts.map::<u32, ProcessEntry>("pods_processes");
    for (first, second) in [(&agent, &bank), (&agent, &host), (&host, &agent), (&agent, &agent)] {
        let stopped = SuspendedServer::new(&fixture.server);
        let (connection, gone) = connected_by(name, &fixture.server, first, false);
        let _successor = Successor::start(gone.0.id(), second);
        let recorded = processes.get(&gone.0.id(), 0).ok().map(|entry| entry.cgroup_id);
        assert_eq!(recorded, (second != &host).then(|| id(second).0), "the map has the second process");
        drop(stopped);
        let me = ask(connection);
        assert_eq!((me.known, &*me.pod_uid, &*me.rule, &*me.executable), (false, "", "", ""), "{second:?}");
    }
}

#[test]
fn full_maps_do_not_make_a_pod_pass_for_the_host() {
    let name = "kernel::callers::full_maps_do_not_make_a_pod_pass_for_the_host";
    let Some(fixture) = Fixture::start() else { return };
    let agent = fixture.container(AGENT);
    let mut processes = fixture.mounts.map::<u32, ProcessEntry>("pods_processes");
    // No process and no cgroup has such an ID.
    let entry = ProcessEntry { cgroup_id: 1 };
    assert!((1 << 23..1 << 24).any(|pid| processes.insert(pid, entry, 0).is_err()));
    assert_eq!(fixture.caller_in(name, &agent), (AGENT.into(), AGENT_RULE.into()));
    for text in ["the map of processes is full", "ebpf ok"] {
        fixture.server.wait_for_report(text);
    }
    let mut tracked = fixture.mounts.map::<u64, TrackedCgroup>("pods_tracked");
    assert!((1 << 40..1 << 41).any(|id| tracked.insert(id, TrackedCgroup::default(), 0).is_err()));
    assert_eq!(fixture.caller_in(name, &fixture.container(BANK)), (BANK.into(), "namespace=bank".into()));
    for text in ["ebpf degraded", "a map of cgroups or containers is full"] {
        fixture.server.wait_for_report(text);
    }
}

#[test]
fn wrong_entry_in_the_map_gives_no_rights() {
    let name = "kernel::callers::wrong_entry_in_the_map_gives_no_rights";
    let Some(fixture) = Fixture::start() else { return };
    let (agent, bank) = (fixture.container(AGENT), fixture.container(BANK));
    let stopped = SuspendedServer::new(&fixture.server);
    let (connection, caller) = connected_by(name, &fixture.server, &agent, true);
    let mut processes = fixture.mounts.map::<u32, ProcessEntry>("pods_processes");
    processes.insert(caller.0.id(), ProcessEntry { cgroup_id: id(&bank).0 }, 0).unwrap();
    drop(stopped);
    assert_eq!(ask(connection).rule, AGENT_RULE);
}

#[test]
fn cgroup_that_another_user_can_have_created_is_no_pod() {
    let name = "kernel::callers::cgroup_that_another_user_can_have_created_is_no_pod";
    let Some(fixture) = Fixture::start() else { return };
    let given = fixture.cgroups.create("kubepods.slice/kubepods-burstable.slice");
    std::os::unix::fs::chown(given, Some(1000), None).unwrap();
    let (connection, _stays) = connected_by(name, &fixture.server, &fixture.container(AGENT), true);
    let me = ask(connection);
    assert_eq!((me.known, &*me.rule), (false, ""));
}
