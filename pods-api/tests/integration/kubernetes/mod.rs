//! The Kubernetes API as its clients see it, at the UNIX socket and at TCP addresses.

mod agents;
pub(crate) mod client;
mod compatibility;
pub(crate) mod informers;
mod kube_rs;
mod kubectl;
mod limits;
mod prometheus;
mod refused;
mod requests;
mod rules;
mod tls;
mod watches;

use serde_json::{Value, json};

use crate::harness::{Setup, pod_manifest};

const WEB: &str = "7c0f6a52-0000-4000-8000-0000000000a1";
const OTHER: &str = "7c0f6a52-0000-4000-8000-0000000000b2";

/// A server of the Kubernetes API that does not limit the rate of requests.
fn setup() -> Setup {
    Setup::new().kubernetes().argument("--rate-limit-burst=1000")
}

/// A manifest of a pod in the namespace `shop`, with a label `note`.
fn manifest(uid: &str, name: &str, note: &str) -> String {
    pod_manifest(&json!({"uid": uid, "name": name, "namespace": "shop", "labels": {"note": note}}))
}

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}
