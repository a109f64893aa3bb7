//! What can happen to a pod.
//!
//! No step depends on the speed of the node. A step begins when the kubelet's stream has shown the result of
//! the previous one, and containers wait for files that the test writes to `/test`.

mod changes;
mod ends;
mod rules;
mod starts;

use pods_api_testnode::TEST_IMAGE;
use serde_json::{Value, json};

use super::player::{Player, Scenario, directory};

/// Runs until it is stopped.
const RUN: &str = "trap exit TERM; sleep infinity & wait";
/// Like [`RUN`], with a web server for probes.
const SERVE: &str = "httpd -p 80 -h /test; trap exit TERM; sleep infinity & wait";
/// Runs until it is killed.
const IGNORE_SIGTERM: &str = "trap '' TERM; while :; do sleep 1; done";
/// Fails, and succeeds after the restart.
const FAIL_ONCE: &str = "[ -e /test/failed ] || { touch /test/failed; exit 1; }";

/// All scenarios. No name is the beginning of another one.
pub(super) fn all() -> Vec<Scenario> {
    let groups = [
        starts::probes(),
        starts::starts(),
        ends::ends(),
        rules::rules(),
        changes::deletions(),
        changes::edits(),
    ];
    groups.into_iter().flatten().collect()
}

/// A scenario of a pod with this spec.
fn scenario(name: &'static str, spec: Value, play: fn(&mut Player<'_>)) -> Scenario {
    Scenario { name, object: Some(manifest(name, spec)), play }
}

/// A scenario of a static pod. `play` writes its manifest.
fn static_pod(name: &'static str, play: fn(&mut Player<'_>)) -> Scenario {
    Scenario { name, object: None, play }
}

fn manifest(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": complete(name, spec)})
}

/// The command that runs a script.
fn sh(script: &str) -> Value {
    json!(["sh", "-c", script])
}

/// A probe each second, which succeeds while `/test` has the file. The kubelet acts after this number of
/// failures in a row. A slow answer is no failure.
fn probe(file: &str, failures: u32) -> Value {
    let request = json!({"path": format!("/{file}"), "port": 80});
    json!({"httpGet": request, "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": failures})
}

/// A script that ends when the test has written a file.
fn wait_for(file: &str) -> String {
    format!("until [ -e /test/{file} ]; do sleep 0.2; done")
}

/// Adds the fields that all pods have: a name and an image for each container, a short grace period, and the
/// directory `/test`.
fn complete(name: &str, mut spec: Value) -> Value {
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            add(container, "name", "main".into());
            add(container, "image", TEST_IMAGE.into());
            push(container, "volumeMounts", json!({"name": "test", "mountPath": "/test"}));
        }
    }
    add(&mut spec, "terminationGracePeriodSeconds", 1.into());
    let volume = json!({"path": directory(name), "type": "DirectoryOrCreate"});
    push(&mut spec, "volumes", json!({"name": "test", "hostPath": volume}));
    spec
}

/// Sets a field that the object does not have.
fn add(object: &mut Value, field: &str, value: Value) {
    if object.get(field).is_none() {
        object[field] = value;
    }
}

fn push(object: &mut Value, list: &str, element: Value) {
    add(object, list, json!([]));
    object[list].as_array_mut().expect("it is a list").push(element);
}
