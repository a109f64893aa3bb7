//! Pods that end, fail, or are killed.

use serde_json::json;

use super::super::player::{KILLED, KILLED_WITHOUT_API_SERVER, KILLED_WITHOUT_KUBELET};
use super::{FAIL_ONCE, IGNORE_SIGTERM, RUN, Scenario, complete, scenario, sh, wait_for};

pub(super) fn ends() -> Vec<Scenario> {
    let job = json!({"restartPolicy": "Never", "containers": [{"command": sh("true")}]});
    let job = json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "job"},
        "spec": {"template": {"spec": complete("job", job)}},
    });
    vec![
        scenario("crashes", json!({"containers": [{"command": sh("sleep 1; exit 3")}]}), |pod| {
            pod.sees("Running 0/1 Error, 1 restarts");
        }),
        Scenario {
            name: "job",
            object: Some(job),
            play: |pod| {
                pod.sees("deleted");
                // The job controller now removes the pod's finalizer. The kubelet still reports the
                // finalizer.
                pod.we_show("without a finalizer", |pod| {
                    let has_ended = pod.status.as_ref().is_some_and(|status| status.phase() == "Succeeded");
                    has_ended && pod.metadata.as_ref().is_some_and(|metadata| metadata.finalizers.is_empty())
                });
            },
        },
        scenario(
            "fails",
            json!({"restartPolicy": "Never", "containers": [{"command": sh("exit 7")}]}),
            |pod| {
                pod.sees("Failed 0/1 Error");
            },
        ),
        scenario(
            "retries",
            json!({"restartPolicy": "OnFailure", "containers": [{"command": sh(FAIL_ONCE)}]}),
            |pod| pod.sees("Succeeded 0/1 Completed, 1 restarts"),
        ),
        scenario(
            "one-of-two",
            json!({
                "restartPolicy": "Never",
                "containers": [{"name": "ends", "command": sh("true")}, {"command": sh(&wait_for("end"))}],
            }),
            |pod| {
                pod.sees("Running 1/2 Completed");
                pod.write("end");
                pod.sees("Succeeded 0/2 Completed");
            },
        ),
        scenario(
            "memory",
            json!({
                "restartPolicy": "Never",
                // This container raises the limit of the whole pod. With a limit of 20 MiB for both, the pod
                // could reach it before the main container does, and the runtime would report `Error`.
                "initContainers": [{
                    "name": "first",
                    "command": sh("true"),
                    "resources": {"limits": {"memory": "100Mi"}},
                }],
                "containers": [{
                    // The runtime notices who killed the process only if it already watches the memory of the
                    // container, and if that is before the container ends. Otherwise the reason is `Error`.
                    // While many pods start, this can take more than 5 s.
                    "command": sh(&format!("{}; tail /dev/zero; sleep 30; exit 137", wait_for("fill"))),
                    "resources": {"limits": {"memory": "20Mi"}},
                }],
            }),
            |pod| {
                pod.sees("Running 1/1 Completed");
                pod.write("fill");
                pod.sees_container("killed for its memory", |container| {
                    let state = container.state.as_ref().and_then(|state| state.terminated.as_ref());
                    state.is_some_and(|terminated| terminated.reason() == "OOMKilled")
                });
            },
        ),
        scenario(
            "deadline",
            json!({
                "activeDeadlineSeconds": 10,
                "terminationGracePeriodSeconds": 3,
                "containers": [{"command": sh(IGNORE_SIGTERM)}],
            }),
            |pod| pod.sees("Failed 0/1 DeadlineExceeded"),
        ),
        scenario(
            "evicted",
            json!({
                "containers": [{
                    "command": sh(&format!("dd if=/dev/zero of=/data/file bs=1M count=3; {RUN}")),
                    "volumeMounts": [{"name": "data", "mountPath": "/data"}],
                }],
                "volumes": [{"name": "data", "emptyDir": {"sizeLimit": "1Mi"}}],
            }),
            |pod| pod.sees("deleted"),
        ),
        scenario("killed", json!({"containers": [{"command": KILLED}]}), |pod| {
            pod.sees("Running 1/1");
            pod.kill(KILLED);
            pod.sees("Running 1/1, 1 restarts");
        }),
        scenario("kubelet-away", json!({"containers": [{"command": KILLED_WITHOUT_KUBELET}]}), |pod| {
            pod.sees("Running 1/1");
        }),
        scenario("api-server-away", json!({"containers": [{"command": KILLED_WITHOUT_API_SERVER}]}), |pod| {
            pod.sees("Running 1/1");
        }),
    ]
}
