//! The Kubernetes API as its clients see it, at the UNIX socket and at TCP addresses.

mod agents;
mod compatibility;
mod kube_rs;
mod limits;
mod lookups;
mod odd_pods;
mod refused;
mod requests;
mod rules;
mod tls;
mod watches;

use serde_json::Value;

use crate::support::kubernetes::{OTHER, WEB, client, manifest, setup};

fn version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}
