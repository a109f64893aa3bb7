//! Both libraries while one server replaces another. This needs no node.

use std::thread;

use serde_json::json;
use tokio::runtime::Runtime;

use super::agents::{LibraryAgent, go_agent};
use crate::harness::{Server, Setup, TIMEOUT, eventually, pod_manifest};

#[test]
fn waiting_lookups_survive_a_handover_and_a_kill_and_caches_notice_the_new_rule() {
    let Some(program) = go_agent() else { return };
    let (runtime, directory) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let _context = runtime.enter();
    let old = Setup::new().argument(&format!("--state-dir={}/state", directory.path().display())).start();
    let rule = format!("--allow=uid={},fields=metadata+status.podIPs", rustix::process::geteuid().as_raw());
    let waiting = LibraryAgent::both(&program, &old.socket(), "*", ["", ""]).map(|mut agent| {
        let runtime = runtime.handle().clone();
        thread::spawn(move || {
            let _context = runtime.enter();
            (agent.ask("await", "late-node-1"), agent)
        })
    });
    let wait_for_agents = |server: &Server| {
        eventually("two watches and two lookups", TIMEOUT, || {
            (server.metric("pods_api_connections")? >= 4.0).then_some(())
        });
    };
    wait_for_agents(&old);

    let killed = old.beside(&[]);
    old.wait_for_log("idle until a stop signal");
    assert!(!old.log().contains("did not end in time"), "{}", old.log());
    wait_for_agents(&killed);
    drop(killed);
    let new = old.beside(&[&rule]);
    new.write_manifest("late.json", &pod_manifest(&json!({"name": "late"})));

    for (found, mut agent) in waiting.map(|thread| thread.join().unwrap()) {
        assert_eq!(found, json!(["late-node-1", "", false]));
        eventually("the cache to have the pod", TIMEOUT, || agent.ask("list", "").get(0).map(drop));
        for (index, hidden) in
            [("ip", "spec.hostNetwork+status.phase"), ("container", "status.containerStatuses.containerID")]
        {
            let answer = agent.ask(index, "10.0.0.7").to_string();
            assert!(answer.contains(&format!("add {hidden} to")), "{answer}");
        }
    }
}
