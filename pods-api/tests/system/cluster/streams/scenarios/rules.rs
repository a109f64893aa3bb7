//! Pods whose containers have their own restart policies and rules.

use serde_json::{Value, json};

use super::{RUN, Scenario, scenario, sh, wait_for};

pub(super) fn rules() -> Vec<Scenario> {
    vec![
        scenario(
            "own-policy",
            json!({
                "restartPolicy": "Always",
                "containers": [{"restartPolicy": "OnFailure", "command": exit_with_42_then("exit 0")}],
            }),
            |pod| {
                pod.sees("Running 1/1");
                pod.write("exit");
                pod.sees("Succeeded 0/1 Completed, 1 restarts");
            },
        ),
        scenario(
            "ruled",
            json!({"restartPolicy": "Never", "containers": [container_with_rule("Restart", "exit 7")]}),
            |pod| {
                pod.sees("Running 1/1");
                pod.write("exit");
                pod.sees("Failed 0/1 Error, 1 restarts");
            },
        ),
        scenario(
            "all-again",
            json!({
                "restartPolicy": "Never",
                "initContainers": [{"name": "first", "command": sh("true")}],
                "containers": [
                    container_with_rule("RestartAllContainers", RUN),
                    {"name": "other", "command": sh(RUN)},
                ],
            }),
            |pod| {
                pod.sees("Running 2/2 Completed");
                pod.write("exit");
                pod.sees("Running 2/2 Completed, 3 restarts");
            },
        ),
    ]
}

/// A container whose first exit causes an action. After that, it runs `script`.
fn container_with_rule(action: &str, script: &str) -> Value {
    json!({
        "restartPolicy": "Never",
        "restartPolicyRules": [{"action": action, "exitCodes": {"operator": "In", "values": [42]}}],
        "command": exit_with_42_then(script),
    })
}

/// Exits with 42 when the test has written the file `exit`. Runs `script` after a restart.
fn exit_with_42_then(script: &str) -> Value {
    sh(&format!("[ -e /test/exited ] || {{ {}; touch /test/exited; exit 42; }}; {script}", wait_for("exit")))
}
