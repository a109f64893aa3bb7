//! Leads the names of the API server to the Service of pods-api, for agents that ignore the two variables.
//! `templates/host-alias.yaml` of the chart does the same.

use std::net::IpAddr;

use pods_api_core::pod::injection::ALIAS_MARKER;
use serde_json::{Value, json};

use super::fields::{items, remove_items};
use super::pod::Finding;

/// With `"false"`, a pod gets no alias. With `"true"`, it gets one even if some of its containers are not
/// moved.
const ANNOTATION: &str = "pods-api/host-alias";

const NAMES: [&str; 5] = [
    "kubernetes.default.svc.cluster.local",
    "kubernetes.default.svc",
    "kubernetes.default",
    "kubernetes",
    ALIAS_MARKER,
];

/// Whether [`add`] has added this item of `hostAliases`.
pub(super) fn is_added(alias: &Value) -> bool {
    items(&alias["hostnames"]).iter().any(|name| name == ALIAS_MARKER)
}

/// Returns the address that an earlier run has given to the pod.
pub(super) fn address(pod: &Value) -> Option<IpAddr> {
    items(&pod["spec"]["hostAliases"]).iter().find(|alias| is_added(alias))?["ip"].as_str()?.parse().ok()
}

/// Gives a moved pod its alias. Returns a note if it gets none, and has not asked for that.
pub(super) fn add(
    pod: &mut Value,
    address: Option<IpAddr>,
    are_all_moved: bool,
) -> Result<Option<Finding>, Finding> {
    let note = |rest: &str| {
        Ok(Some(Finding::new("/spec", format!("kubernetes.default.svc still leads to the API server{rest}"))))
    };
    match &pod["metadata"]["annotations"][ANNOTATION] {
        choice if choice == "false" => return Ok(None),
        choice if choice == "true" => {}
        Value::Null if are_all_moved => {}
        // An alias counts for all containers, but only moved ones trust the certificate of the server.
        Value::Null => {
            return note(&format!(
                ", because not all containers are moved; if the others do not use this name, set the \
                 annotation {ANNOTATION} to \"true\""
            ));
        }
        _ => {
            let message = format!("the annotation {ANNOTATION} must be \"true\" or \"false\", with quotes");
            return Err(Finding::new("/metadata/annotations", message));
        }
    }
    let Some(address) = address else {
        return note("; if the agent uses this name, as Fluent Bit does, give --service-ip");
    };
    // The alias comes first, so that it has priority over one that the pod has for these names.
    let aliases = &mut pod["spec"]["hostAliases"];
    *aliases = [&[json!({"ip": address, "hostnames": NAMES})], items(aliases)].concat().into();
    Ok(None)
}

/// Undoes [`add`].
pub(super) fn remove(pod: &mut Value) {
    if items(&pod["spec"]["hostAliases"]).iter().any(is_added) {
        remove_items(&mut pod["spec"], "hostAliases", is_added);
    }
}
