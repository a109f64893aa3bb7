//! Tests of lookups by process and by cgroup, on a server with eBPF.

use std::fs;
use std::process::Command;

use pods_api_common::EndedProcess;
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::LookupRequest;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use prost::Message as _;
use tonic::Code;

use super::callers::{AGENT, Fixture, Successor};
use super::pod::id;
use crate::cgroups::{CgroupDriver, within};
use crate::harness::{TIMEOUT, eventually, succeed};
use crate::raw::RawClient;
use crate::support::access::CallClient;
use crate::support::lookup::leave_zombie_in;

/// Looks up a key without a wait. Returns the UID of the pod, or the message of the error.
pub(super) fn pod_of(calls: &mut CallClient, key: Key) -> Result<String, String> {
    let found = calls.lookup(key).map_err(|(_, message)| message)?;
    Ok(Pod::decode(found.pod).unwrap().metadata.unwrap().uid.unwrap())
}

#[test]
fn process_is_found_after_its_end_until_its_pid_is_reused() {
    let Some(fixture) = Fixture::start() else { return };
    let agent = fixture.container(AGENT);
    let mut calls = CallClient::connect(&fixture.server.socket());
    let mut pod_of = |pid: u32| pod_of(&mut calls, Key::Pid(pid.cast_signed()));
    // The first child executes a program, and the second one only forks.
    for script in ["/bin/true & echo $!; wait", "(:) & echo $!; wait"] {
        let pid = succeed(&mut within(&agent, Command::new("sh").args(["-c", script])));
        let pid = pid.trim().parse().unwrap();
        assert_eq!(pod_of(pid).as_deref(), Ok(AGENT), "{script}");
        let successor = Successor::start(pid, &fixture.cgroups.create("system.slice/agent.service"));
        assert!(pod_of(pid).unwrap_err().contains("runs in no pod"));
        drop(successor);
        assert!(pod_of(pid).unwrap_err().contains("there is no process"));
        let _successor = Successor::start(pid, &agent);
        assert_eq!(pod_of(pid).as_deref(), Ok(AGENT));
    }
}

#[test]
fn zombie_is_found_after_the_programs_have_forgotten_its_end() {
    let Some(fixture) = Fixture::start() else { return };
    let agent = fixture.container(AGENT);
    let (_parent, zombie) = leave_zombie_in(&agent);
    let mut calls = CallClient::connect(&fixture.server.socket());
    let key = Key::Pid(zombie.cast_signed());
    assert_eq!(pod_of(&mut calls, key.clone()).as_deref(), Ok(AGENT));

    let mut ended = fixture.mounts.ended();
    ended.set(zombie % ended.len(), EndedProcess::new(0, 0, 0, 0), 0).unwrap();
    assert_eq!(pod_of(&mut calls, key).as_deref(), Ok(AGENT));
}

#[test]
fn cgroup_of_the_host_causes_a_scan_only_if_events_have_missed_a_cgroup() {
    let Some(fixture) = Fixture::start() else { return };
    let metric = |name: &str| fixture.server.metric(name).unwrap();
    for pod in 0..500 {
        fixture.cgroups.container(CgroupDriver::Cgroupfs, &format!("{pod:032x}"), "c1");
    }
    eventually("the cgroups", TIMEOUT, || {
        (metric("pods_api_kernel_cgroups{kind=\"containers\"}") == 500.0).then_some(())
    });
    let (agent, host) = (fixture.container(AGENT), fixture.cgroups.create("system.slice/ssh.service"));
    let scans = metric("pods_api_kernel_scans_total");
    // Connect only now, because the server closes a connection whose first request is late.
    let mut calls = CallClient::connect(&fixture.server.socket());
    // The server would scan a second after the last scan.
    let start = std::time::Instant::now();
    for _ in (0..).take_while(|count| *count < 1_000 || start.elapsed().as_secs() < 3) {
        assert!(pod_of(&mut calls, Key::CgroupId(id(&host).0)).unwrap_err().contains("no pod has a cgroup"));
    }
    assert_eq!(metric("pods_api_kernel_scans_total"), scans);

    // The path is too long for an event.
    let unreported = agent.join(format!("{0}/{0}/{0}", "d".repeat(250)));
    fs::create_dir_all(&unreported).unwrap();
    let found =
        eventually("the scan", 3 * TIMEOUT, || pod_of(&mut calls, Key::CgroupId(id(&unreported).0)).ok());
    assert_eq!(found, AGENT);

    // This one is gone before a scan can find it.
    let gone = unreported.with_file_name("e".repeat(250));
    fs::create_dir(&gone).unwrap();
    let key = Key::CgroupId(id(&gone).0);
    fs::remove_dir(gone).unwrap();
    let scans = metric("pods_api_kernel_scans_total");
    eventually("the next scan", 3 * TIMEOUT, || {
        let is_scanned = metric("pods_api_kernel_scans_total") > scans;
        let message = pod_of(&mut calls, key.clone()).unwrap_err();
        assert!(message.starts_with("unknown cgroup"), "{message}");
        is_scanned.then_some(())
    });
}

#[test]
fn slot_of_an_earlier_process_does_not_name_a_running_one() {
    let Some(fixture) = Fixture::start() else { return };
    let agent = id(&fixture.container(AGENT)).0;
    // This is left if the kernel skips `pods_fork` for a reused PID.
    let (mut ended, pid) = (fixture.mounts.ended(), std::process::id());
    ended.set(pid % ended.len(), EndedProcess::new(pid, agent, 0, 1 << 62), 0).unwrap();
    let mut calls = CallClient::connect(&fixture.server.socket());
    assert!(pod_of(&mut calls, Key::Pid(pid.cast_signed())).unwrap_err().contains("runs in no pod"));
}

#[test]
fn answers_that_cannot_change_do_not_wait() {
    let Some(fixture) = Fixture::start() else { return };
    // If the server waited, the client would exceed its time limit.
    let mut client = RawClient::connect(&fixture.server.socket());
    let mut code_of = |key| {
        let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
        client
            .run(
                "/podsapi.v1.Node/Lookup",
                &LookupRequest { key: Some(key), wait, ..Default::default() }.encode_to_vec(),
                &[],
            )
            .code()
    };
    for number in 0..100 {
        let host = id(&fixture.cgroups.create(&format!("system.slice/{number}.service")));
        let container = id(&fixture.cgroups.container(CgroupDriver::Cgroupfs, AGENT, &format!("c{number}")));
        assert_eq!([container, host].map(|id| code_of(Key::CgroupId(id.0))), [Code::Ok, Code::NotFound]);
    }
    let mut ended = Command::new("true").spawn().unwrap();
    ended.wait().unwrap();
    assert_eq!(code_of(Key::Pid(ended.id().cast_signed())), Code::NotFound);
}
