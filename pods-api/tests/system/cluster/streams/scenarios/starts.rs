//! Pods that start, become ready, or cannot start.

use pods_api_testnode::{NODE_NAME, Runtime};
use serde_json::json;

use super::{FAIL_ONCE, RUN, SERVE, Scenario, probe, scenario, sh, wait_for};
use crate::cluster::runtime;

pub(super) fn probes() -> Vec<Scenario> {
    vec![
        scenario(
            "readiness",
            json!({"containers": [{"command": sh(SERVE), "readinessProbe": probe("ready", 1)}]}),
            |pod| {
                pod.sees("Running 0/1");
                pod.write("ready");
                pod.sees("Running 1/1");
                pod.remove("ready");
                pod.sees("Running 0/1");
                pod.write("ready");
                pod.sees("Running 1/1");
            },
        ),
        scenario(
            "startup",
            json!({"containers": [{
                "command": sh(SERVE),
                "startupProbe": probe("started", 1_000),
                "readinessProbe": probe("ready", 1),
            }]}),
            |pod| {
                pod.sees("Running 0/1");
                pod.write("started");
                pod.sees_container("started", |container| container.started());
                pod.write("ready");
                pod.sees("Running 1/1");
            },
        ),
        scenario(
            "liveness",
            json!({"containers": [{
                "command": sh(&format!("touch /test/alive; {SERVE}")),
                "startupProbe": probe("alive", 1_000),
                "livenessProbe": probe("alive", 1),
            }]}),
            |pod| {
                pod.sees("Running 1/1");
                pod.remove("alive");
                pod.sees("Running 1/1, 1 restarts");
            },
        ),
        scenario(
            "gated",
            json!({
                "readinessGates": [{"conditionType": "example.com/gate"}],
                "containers": [{"command": sh(RUN)}],
            }),
            |pod| {
                pod.sees("Running 1/1 ReadinessGatesNotReady");
                let condition = json!({"type": "example.com/gate", "status": "True"});
                pod.patch("status", &json!({"status": {"conditions": [condition]}}));
                pod.sees("Running 1/1");
            },
        ),
    ]
}

pub(super) fn starts() -> Vec<Scenario> {
    vec![
        scenario("host-network", json!({"hostNetwork": true, "containers": [{"command": sh(RUN)}]}), |pod| {
            pod.sees("Running 1/1");
        }),
        scenario(
            "initialized",
            json!({
                "initContainers": [
                    {"name": "first", "command": sh(&wait_for("first"))},
                    {"name": "second", "command": sh(&wait_for("second"))},
                ],
                "containers": [{"command": sh(RUN)}],
            }),
            |pod| {
                pod.sees("Pending 0/1 PodInitializing");
                pod.write("first");
                pod.sees("Pending 0/1 Completed");
                pod.write("second");
                pod.sees("Running 1/1 Completed");
            },
        ),
        scenario(
            "init-fails",
            json!({
                "restartPolicy": "Never",
                "initContainers": [{"name": "first", "command": sh("exit 4")}],
                "containers": [{"command": sh(RUN)}],
            }),
            |pod| pod.sees("Failed 0/1 Error"),
        ),
        scenario(
            "init-retries",
            json!({
                "initContainers": [{"name": "first", "command": sh(FAIL_ONCE)}],
                "containers": [{"command": sh(RUN)}],
            }),
            |pod| pod.sees("Running 1/1 Completed, 1 restarts"),
        ),
        scenario(
            "hooked",
            json!({"containers": [{
                "command": sh(RUN),
                "lifecycle": {"postStart": {"exec": {"command": sh(&wait_for("hook-ends"))}}},
            }]}),
            |pod| {
                pod.we_show("as running, but not ready", |pod| {
                    let containers = pod.status.iter().flat_map(|status| &status.container_statuses);
                    let mut running = containers
                        .filter(|container| container.state.as_ref().is_some_and(|it| it.running.is_some()));
                    running.any(|container| !container.started() && !container.ready())
                });
                pod.write("hook-ends");
                pod.sees("Running 1/1");
            },
        ),
        scenario(
            "sidecar",
            json!({
                "restartPolicy": "Never",
                "initContainers": [{
                    "name": "proxy",
                    "restartPolicy": "Always",
                    "command": sh(SERVE),
                    "startupProbe": probe("started", 1_000),
                }],
                "containers": [{"command": sh(&wait_for("end"))}],
            }),
            |pod| {
                pod.sees("Pending 0/1 PodInitializing");
                pod.write("started");
                pod.sees("Running 1/1");
                pod.write("end");
                pod.sees("deleted");
            },
        ),
        scenario("no-image", json!({"containers": [{"image": "localhost/absent:1"}]}), |pod| {
            pod.sees("Pending 0/1 ImagePullBackOff");
        }),
        scenario(
            "no-command",
            json!({"restartPolicy": "Never", "containers": [{"command": ["/absent"]}]}),
            |pod| match runtime() {
                Runtime::Containerd => pod.sees("Failed 0/1 StartError"),
                Runtime::Crio => pod.sees("Pending 0/1 CreateContainerError"),
            },
        ),
        scenario(
            "configured",
            json!({"containers": [{
                "command": sh(RUN),
                "envFrom": [{"configMapRef": {"name": "settings"}}],
            }]}),
            |pod| {
                pod.sees("Pending 0/1 CreateContainerConfigError");
                pod.kubectl(&["create", "configmap", "settings", "--from-literal=key=value"]);
                pod.sees("Running 1/1");
            },
        ),
        scenario(
            "rejected",
            json!({
                "nodeName": NODE_NAME,
                "containers": [{"command": sh(RUN), "resources": {"requests": {"cpu": "1000"}}}],
            }),
            |pod| pod.sees("Failed 0/0 OutOfcpu"),
        ),
    ]
}
