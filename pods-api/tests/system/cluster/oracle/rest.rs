//! Waits until the generated pods have done all that their scripts and actions make them do.
//!
//! The wait only gives the checks more states to look at. Their result does not depend on it, so a pod that
//! never rests is checked like any other.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::check::containers;
use super::generate::{GeneratedPod, RULE_CODE, Script};
use crate::cluster::served::{ServedNode, TIMEOUT};

/// kubectl needs much CPU time.
const POLL: Duration = Duration::from_secs(1);

/// Returns when the API server shows each of the pods at rest, or no longer has it. Gives up after a while.
pub(super) fn wait_for(served: &ServedNode, pods: &[GeneratedPod]) {
    let start = Instant::now();
    loop {
        let list: Value = serde_json::from_str(&served.kubectl(&["get", "pods", "--output=json"])).unwrap();
        let written = list["items"].as_array().unwrap();
        let is_busy = |pod: &&GeneratedPod| {
            let written = written.iter().find(|written| written["metadata"]["name"] == *pod.name);
            written.is_some_and(|written| !is_at_rest(pod, written))
        };
        let busy: Vec<_> = pods.iter().filter(is_busy).map(|pod| &pod.name).collect();
        if busy.is_empty() {
            return;
        }
        if start.elapsed() > TIMEOUT / 4 {
            eprintln!("these pods are not at rest: {busy:?}");
            return;
        }
        std::thread::sleep(POLL);
    }
}

fn is_at_rest(generated: &GeneratedPod, pod: &Value) -> bool {
    if pod["metadata"]["deletionTimestamp"].is_string() {
        return false;
    }
    let status = &pod["status"];
    match status["phase"].as_str() {
        Some("Succeeded" | "Failed") => true,
        Some("Running") => containers(status).all(|container| {
            let script = generated.scripts.iter().find(|script| container["name"] == script.name);
            match script {
                Some(script) => is_container_at_rest(script, container),
                // An ephemeral container runs once.
                None => container["state"]["terminated"].is_object(),
            }
        }),
        _ => false,
    }
}

fn is_container_at_rest(script: &Script, container: &Value) -> bool {
    let state = &container["state"];
    if state["running"].is_object() {
        return if container["restartCount"] == 0 { script.first_run_lasts } else { script.later_runs_last };
    }
    let Some(code) = state["terminated"]["exitCode"].as_u64() else { return false };
    let is_restarted = match script.restart_policy {
        "Always" => true,
        "OnFailure" => code != 0,
        _ => script.has_restart_rule && code == u64::from(RULE_CODE),
    };
    !is_restarted
}
