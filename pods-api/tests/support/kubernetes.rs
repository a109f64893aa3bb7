//! A server of the Kubernetes API, its pods, and a client.

pub(crate) mod client;

use serde_json::json;

use crate::harness::{Setup, pod_manifest};

pub(crate) const WEB: &str = "7c0f6a52-0000-4000-8000-0000000000a1";
pub(crate) const OTHER: &str = "7c0f6a52-0000-4000-8000-0000000000b2";

/// A server of the Kubernetes API that does not limit the rate of requests.
pub(crate) fn setup() -> Setup {
    Setup::new().kubernetes().argument("--rate-limit-burst=1000")
}

/// A manifest of a pod in the namespace `shop`, with a label `note`.
pub(crate) fn manifest(uid: &str, name: &str, note: &str) -> String {
    pod_manifest(&json!({"uid": uid, "name": name, "namespace": "shop", "labels": {"note": note}}))
}
