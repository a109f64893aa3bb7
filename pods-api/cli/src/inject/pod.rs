//! Moves one pod to the server of its node, or back. `templates/injection.yaml` of the chart makes the same
//! changes.
//!
//! Each container that has a token gets the server's address in the two variables. Its token moves to
//! [`MOVED_PATH`], and a directory of the node takes its place. That has the node's `ca.crt`, and links to
//! the moved files.
//!
//! A manifest usually has no volume for the token, because the API server adds it. So this module adds an
//! equal one.

use std::collections::HashSet;
use std::net::IpAddr;

use pods_api_core::pod::injection::DIRECTORY_VOLUME;
use serde_json::{Value, json};

use super::documents::Budget;
use super::fields::{items, push, remove_if_empty, remove_items};
use super::{host_alias, no_proxy, obstacles};

/// The label that selects what the server shows to a pod.
pub(super) const LABEL: &str = "pods-api/view";

const STANDARD_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MOVED_PATH: &str = "/var/run/secrets/pods-api";
const NODE_DIRECTORY: &str = "/var/lib/pods-api/serviceaccount";

const TOKEN_VOLUME: &str = "pods-api-serviceaccount-token";

const HOST: &str = "KUBERNETES_SERVICE_HOST";
const PORT: &str = "KUBERNETES_SERVICE_PORT";
/// The prefix for a container's own [`HOST`] and [`PORT`]. They stay in the manifest, so that they can be
/// restored.
const REPLACED: &str = "REPLACED_";

/// What a container needs to be moved.
const TOKEN: &str = "service account token in a projected volume that lists its items";

const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];

/// About the memory of the values that one container gets.
const CONTAINER_BYTES: usize = 8 << 10;

/// What to do with each pod.
#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Inject { view: Option<AgentView>, port: u16, service_ip: Option<IpAddr> },
    Remove,
}

/// What other objects say about a pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct Surroundings {
    pub(super) account_has_token: bool,
    /// Whether each node has such a pod.
    pub(super) is_daemon: bool,
}

/// The values of [`LABEL`].
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(super) enum AgentView {
    /// Only the pods of the agent's node
    Node,
    /// All pods, as at the API server
    Cluster,
}

/// An error or a note about a field.
#[derive(Debug)]
pub(super) struct Finding {
    /// The JSON pointer of the field.
    pub(super) pointer: String,
    pub(super) message: String,
}

impl Finding {
    pub(super) fn new(pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self { pointer: pointer.into(), message: message.into() }
    }
}

/// Changes a pod or a pod template. Returns notes about what is not moved, or is easy to miss.
pub(super) fn change(
    pod: &mut Value,
    change: Change,
    surroundings: Surroundings,
    budget: &mut Budget,
) -> Result<Vec<Finding>, Finding> {
    let containers = check_shape(pod)?;
    budget.spend(containers.len() * CONTAINER_BYTES).map_err(|message| Finding::new("", message))?;
    let Change::Inject { view, port, service_ip } = change else {
        restore(pod, &containers);
        remove_label(pod);
        return Ok(Vec::new());
    };
    let metadata = &pod["metadata"];
    if matches!(metadata["labels"]["app.kubernetes.io/name"].as_str(), Some("pods-api" | "pods-api-standby"))
    {
        let message = "this is pods-api itself, which needs the API server; leave it out of the input";
        return Err(Finding::new("/metadata/labels", message));
    }
    if let Some(obstacle) = obstacles::of_pod(pod) {
        return Ok(vec![Finding::new("", format!("stays as it is, because {obstacle}"))]);
    }
    let view = match (view, &metadata["labels"][LABEL]) {
        (Some(AgentView::Node), _) => json!("node"),
        // The narrow view silently breaks agents that need all pods.
        (Some(AgentView::Cluster), _) | (None, Value::Null) => json!("cluster"),
        (None, label) if label == "node" || label == "cluster" => label.clone(),
        (None, label) => {
            let label = label.as_str().map_or("not a string".to_owned(), |label| format!("{label:?}"));
            let message = format!("the label {LABEL} is {label}; set it to node or cluster, or give --view");
            return Err(Finding::new("/metadata/labels", message));
        }
    };
    // Starting from the original gives the same result every time, and covers containers that were added
    // since.
    let mut moved = pod.clone();
    restore(&mut moved, &containers);
    if !inject(&mut moved, &containers, port, surroundings.account_has_token)? {
        let cause = match pod["spec"]["automountServiceAccountToken"].as_bool() {
            Some(false) => "; it sets automountServiceAccountToken to false",
            None if !surroundings.account_has_token => {
                "; its ServiceAccount sets automountServiceAccountToken to false"
            }
            _ => "",
        };
        let message = format!("stays as it is, because no container has a {TOKEN}{cause}");
        return Ok(vec![Finding::new("/spec/automountServiceAccountToken", message)]);
    }
    let mut notes = container_notes(&moved, &containers);
    let are_all_moved = containers.iter().all(|&(list, index)| has_directory(&moved["spec"][list][index]));
    let address = service_ip.or_else(|| host_alias::address(pod));
    notes.extend(host_alias::add(&mut moved, address, are_all_moved)?);
    if view == "node" && !surroundings.is_daemon {
        let message = "this is no DaemonSet, but with the view node it gets only the pods of its own node; if it \
                       needs all pods, give --view cluster";
        notes.push(Finding::new("/metadata/labels", message));
    }
    moved["metadata"]["labels"][LABEL] = view;
    *pod = moved;
    Ok(notes)
}

fn container_notes(pod: &Value, containers: &[(&str, usize)]) -> Vec<Finding> {
    let mut notes = Vec::new();
    for &(list, index) in containers {
        let container = &pod["spec"][list][index];
        let name = container["name"].as_str().unwrap_or_default();
        let note = |text: &str| {
            Finding::new(format!("/spec/{list}/{index}"), format!("the container {name:?} {text}"))
        };
        if has_directory(container) {
            notes.extend(obstacles::of_container(container).map(note));
        } else {
            notes.push(note(&format!("is not moved, because it has no {TOKEN}")));
        }
    }
    notes
}

fn has_directory(container: &Value) -> bool {
    items(&container["volumeMounts"]).iter().any(|mount| mount["name"] == DIRECTORY_VOLUME)
}

/// Whether an item of a list is one that [`change`] adds.
pub(super) fn is_added(item: &Value) -> bool {
    [HOST, PORT, DIRECTORY_VOLUME, TOKEN_VOLUME].iter().any(|name| item["name"] == *name)
}

/// Checks the types of the fields that this module writes to, because indexing panics with others. Returns
/// the list and the index of each container.
fn check_shape(pod: &Value) -> Result<Vec<(&'static str, usize)>, Finding> {
    let wrong = |pointer: &str, expected: &str| {
        let field = pointer[1..].replace('/', ".");
        Err(Finding::new(pointer, format!("{field} of the pod must be {expected}")))
    };
    let check_list = |pointer: &str| match pod.pointer(pointer) {
        None | Some(Value::Null) => Ok(0),
        Some(Value::Array(items)) if items.iter().all(Value::is_object) => Ok(items.len()),
        Some(_) => wrong(pointer, "a list of objects"),
    };
    for pointer in ["/metadata", "/metadata/labels"] {
        if pod.pointer(pointer).is_some_and(|value| !value.is_object() && !value.is_null()) {
            wrong(pointer, "an object")?;
        }
    }
    if !matches!(pod["spec"]["automountServiceAccountToken"], Value::Null | Value::Bool(_)) {
        wrong("/spec/automountServiceAccountToken", "true or false, without quotes")?;
    }
    if check_list("/spec/containers")? == 0 {
        return Err(Finding::new("/spec", "the pod has no containers; give a whole manifest, not a patch"));
    }
    check_list("/spec/volumes")?;
    check_list("/spec/hostAliases")?;
    let mut containers = Vec::new();
    for list in CONTAINER_LISTS {
        for index in 0..check_list(&format!("/spec/{list}"))? {
            check_list(&format!("/spec/{list}/{index}/env"))?;
            check_list(&format!("/spec/{list}/{index}/volumeMounts"))?;
            containers.push((list, index));
        }
    }
    Ok(containers)
}

/// Returns whether any container has a token.
fn inject(
    pod: &mut Value,
    containers: &[(&str, usize)],
    port: u16,
    account_has_token: bool,
) -> Result<bool, Finding> {
    let spec = &mut pod["spec"];
    if let Some(index) = items(&spec["volumes"]).iter().position(is_added) {
        let message =
            format!("pods-api needs the name {}; rename this volume", spec["volumes"][index]["name"]);
        return Err(Finding::new(format!("/spec/volumes/{index}"), message));
    }
    let is_automounted = spec["automountServiceAccountToken"].as_bool().unwrap_or(account_has_token);
    let tokens = items(&spec["volumes"]).iter().filter(|volume| obstacles::is_movable(volume));
    let tokens: HashSet<_> = tokens.map(|volume| volume["name"].clone()).collect();
    let mut is_moved = false;
    let mut needs_token = false;
    for &(list, index) in containers {
        let container = &mut spec[list][index];
        let mounts = items(&container["volumeMounts"]);
        let own = mounts.iter().position(|mount| mount["mountPath"] == STANDARD_PATH);
        if !own.map_or(is_automounted, |own| tokens.contains(&mounts[own]["name"])) {
            continue;
        }
        if let Some(other) = mounts.iter().position(is_in_the_way) {
            let path = mounts[other]["mountPath"].as_str().unwrap_or_default();
            let message = format!("the mount at {path:?} is where pods-api needs its files; remove it");
            return Err(Finding::new(format!("/spec/{list}/{index}/volumeMounts/{other}"), message));
        }
        let mounts = &mut container["volumeMounts"];
        match own {
            Some(own) => mounts[own]["mountPath"] = MOVED_PATH.into(),
            None => push(mounts, json!({"name": TOKEN_VOLUME, "mountPath": MOVED_PATH, "readOnly": true})),
        }
        push(mounts, json!({"name": DIRECTORY_VOLUME, "mountPath": STANDARD_PATH, "readOnly": true}));
        set_address(&mut container["env"], port);
        no_proxy::add(container);
        is_moved = true;
        if own.is_none() {
            needs_token = true;
        }
    }
    if needs_token {
        push(&mut spec["volumes"], token_volume());
    }
    if is_moved {
        let directory = json!({"path": NODE_DIRECTORY, "type": "Directory"});
        push(&mut spec["volumes"], json!({"name": DIRECTORY_VOLUME, "hostPath": directory}));
    }
    Ok(is_moved)
}

/// Puts the two variables first, so that the others can refer to them.
fn set_address(env: &mut Value, port: u16) {
    let mut variables = vec![
        json!({"name": HOST, "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}),
        json!({"name": PORT, "value": port.to_string()}),
    ];
    for mut variable in items(env).iter().cloned() {
        if let Some(name) = address_name(&variable) {
            variable["name"] = format!("{REPLACED}{name}").into();
        }
        variables.push(variable);
    }
    *env = variables.into();
}

/// Undoes [`inject`], and also the admission policy. Leaves other pods as they are.
fn restore(pod: &mut Value, containers: &[(&str, usize)]) {
    host_alias::remove(pod);
    let spec = &mut pod["spec"];
    if !items(&spec["volumes"]).iter().any(|volume| volume["name"] == DIRECTORY_VOLUME) {
        return;
    }
    remove_items(spec, "volumes", is_added);
    for &(list, index) in containers {
        let container = &mut spec[list][index];
        if !has_directory(container) {
            continue;
        }
        for mount in remove_items(container, "volumeMounts", is_added) {
            if mount["mountPath"] == MOVED_PATH {
                mount["mountPath"] = STANDARD_PATH.into();
            }
        }
        no_proxy::remove(container);
        for variable in remove_items(container, "env", is_added) {
            if let Some(name) = address_name(variable).and_then(|name| name.strip_prefix(REPLACED)) {
                variable["name"] = name.into();
            }
        }
    }
}

fn remove_label(pod: &mut Value) {
    let labels = pod.pointer_mut("/metadata/labels").and_then(Value::as_object_mut);
    if labels.and_then(|labels| labels.shift_remove(LABEL)).is_some() {
        remove_if_empty(&mut pod["metadata"], "labels");
        remove_if_empty(pod, "metadata");
    }
}

/// Returns the name of a variable if it is one of the two, with any number of prefixes.
fn address_name(variable: &Value) -> Option<&str> {
    variable["name"].as_str().filter(|name| [HOST, PORT].contains(&name.trim_start_matches(REPLACED)))
}

fn is_in_the_way(mount: &Value) -> bool {
    let path = mount["mountPath"].as_str().unwrap_or_default();
    let is_inside = path.strip_prefix(STANDARD_PATH).is_some_and(|rest| rest.starts_with('/'));
    is_inside || path == MOVED_PATH || is_added(mount)
}

/// The volume that the API server would add. It extends only tokens of 3607 seconds, which then outlast an
/// outage.
fn token_volume() -> Value {
    json!({"name": TOKEN_VOLUME, "projected": {"sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
        // The API server of OpenShift adds this file. Other clusters do not have the config map.
        {"configMap": {"name": "openshift-service-ca.crt", "optional": true}},
    ]}})
}
