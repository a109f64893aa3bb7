//! Tests of lookups by process, on a server with eBPF.

use std::process::Command;

use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use prost::Message as _;

use super::callers::{AGENT, Fixture, Successor};
use crate::access::CallClient;
use crate::cgroups::within;
use crate::harness::succeed;

#[test]
fn process_is_found_after_its_end_until_its_pid_is_reused() {
    let Some(fixture) = Fixture::start() else { return };
    let agent = fixture.container(AGENT);
    let mut calls = CallClient::connect(&fixture.server.socket());
    let mut pod_of = |pid: u32| {
        let found = calls.lookup(Key::Pid(pid.cast_signed())).map_err(|(_, message)| message)?;
        Ok::<_, String>(Pod::decode(found.pod).unwrap().metadata.unwrap().uid.unwrap())
    };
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
