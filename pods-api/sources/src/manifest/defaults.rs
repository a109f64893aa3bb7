//! Sets the API's default values in a manifest, like the kubelet.
//!
//! The Go types of Kubernetes cannot distinguish a missing value from an empty string or 0, unless the field
//! is a pointer. So a field that is not a pointer also gets its default if it is an empty string or 0. Values
//! of the wrong type stay, and [`encode_pod`](pods_api_wire::encode_pod) reports them.

use std::collections::HashSet;

use pods_api_wire::{Quantity, TreeNode, Value};

use super::validate::text;

/// The default value of a field.
#[derive(Debug, Clone, Copy)]
enum FieldDefault {
    /// For a field that is not a pointer in Go.
    TextIfZero(&'static str),
    /// For a field that is not a pointer in Go.
    NumberIfZero(&'static str),
    Text(&'static str),
    Number(&'static str),
    Bool(bool),
    EmptyObject,
}
use FieldDefault::{Bool, EmptyObject, Number, NumberIfZero, Text, TextIfZero};

/// The path of a message, the name of a field in it, and the field's default. For the syntax of paths, see
/// [`visit`].
type DefaultRow = (&'static str, &'static str, FieldDefault);

const SPEC: [DefaultRow; 6] = [
    ("", "restartPolicy", TextIfZero("Always")),
    ("", "dnsPolicy", TextIfZero("ClusterFirst")),
    ("", "schedulerName", TextIfZero("default-scheduler")),
    ("", "terminationGracePeriodSeconds", Number("30")),
    ("", "enableServiceLinks", Bool(true)),
    ("", "securityContext", EmptyObject),
];

const CONTAINER: [DefaultRow; 5] = [
    ("", "terminationMessagePath", TextIfZero("/dev/termination-log")),
    ("", "terminationMessagePolicy", TextIfZero("File")),
    // Kubernetes encodes this field even if it is empty.
    ("", "resources", EmptyObject),
    ("ports[]", "protocol", TextIfZero("TCP")),
    ("env[].valueFrom.fieldRef", "apiVersion", TextIfZero("v1")),
];

const PROBE: [DefaultRow; 5] = [
    ("", "timeoutSeconds", NumberIfZero("1")),
    ("", "periodSeconds", NumberIfZero("10")),
    ("", "successThreshold", NumberIfZero("1")),
    ("", "failureThreshold", NumberIfZero("3")),
    ("grpc", "service", Text("")),
];

/// For probes and hooks.
const HANDLER: [DefaultRow; 2] =
    [("httpGet", "path", TextIfZero("/")), ("httpGet", "scheme", TextIfZero("HTTP"))];

const VOLUME: [DefaultRow; 19] = [
    ("secret", "defaultMode", Number("420")),
    ("configMap", "defaultMode", Number("420")),
    ("downwardAPI", "defaultMode", Number("420")),
    ("downwardAPI.items[].fieldRef", "apiVersion", TextIfZero("v1")),
    ("projected", "defaultMode", Number("420")),
    ("projected.sources[].downwardAPI.items[].fieldRef", "apiVersion", TextIfZero("v1")),
    ("projected.sources[].serviceAccountToken", "expirationSeconds", Number("3600")),
    ("hostPath", "type", Text("")),
    ("ephemeral.volumeClaimTemplate.spec", "volumeMode", Text("Filesystem")),
    ("iscsi", "iscsiInterface", TextIfZero("default")),
    ("rbd", "pool", TextIfZero("rbd")),
    ("rbd", "user", TextIfZero("admin")),
    ("rbd", "keyring", TextIfZero("/etc/ceph/keyring")),
    ("azureDisk", "cachingMode", Text("ReadWrite")),
    ("azureDisk", "kind", Text("Shared")),
    ("azureDisk", "fsType", Text("ext4")),
    ("azureDisk", "readOnly", Bool(false)),
    ("scaleIO", "storageMode", TextIfZero("ThinProvisioned")),
    ("scaleIO", "fsType", TextIfZero("xfs")),
];

/// Sets all default values of a pod.
pub(super) fn set_defaults(pod: &mut TreeNode) {
    let Some(spec) = pod.get_mut("spec") else { return };
    set_each(spec, &SPEC);
    set_service_account(spec);

    let host_network = spec.get("hostNetwork").is_some_and(|node| node.value == Value::Bool(true));
    visit(spec, "volumes[]", &mut set_volume_defaults);
    for list in ["containers[]", "initContainers[]", "ephemeralContainers[]"] {
        visit(spec, list, &mut set_container_defaults);
    }
    for list in ["containers[]", "initContainers[]"] {
        visit(spec, list, &mut set_requests_from_limits);
        if host_network {
            visit(spec, list, &mut |container| visit(container, "ports[]", &mut set_host_port));
        }
    }

    visit(spec, "overhead", &mut round_up_resources);
    visit(spec, "resources", &mut round_up_requirements);
}

/// Calls `change` for each message at a path below `node`. The path consists of names of fields, separated by
/// dots. `[]` after a name stands for all elements of the list. Missing fields are skipped.
fn visit(node: &mut TreeNode, path: &str, change: &mut dyn FnMut(&mut TreeNode)) {
    if path.is_empty() {
        change(node);
        return;
    }

    let (field, rest) = path.split_once('.').unwrap_or((path, ""));
    if let Some(list) = field.strip_suffix("[]") {
        let items = node.get_mut(list).map(TreeNode::items_mut).unwrap_or_default();
        for item in items {
            visit(item, rest, change);
        }
    } else if let Some(next) = node.get_mut(field) {
        visit(next, rest, change);
    }
}

fn set_each(node: &mut TreeNode, defaults: &[DefaultRow]) {
    for (path, field, default) in defaults {
        visit(node, path, &mut |message| set_default(message, field, *default));
    }
}

/// Sets the default of a field, unless the field has a value.
fn set_default(message: &mut TreeNode, field: &str, default: FieldDefault) {
    let (value, is_pointer) = match default {
        TextIfZero(text) => (Value::String(text.into()), false),
        NumberIfZero(text) => (Value::Number(text.into()), false),
        Text(text) => (Value::String(text.into()), true),
        Number(text) => (Value::Number(text.into()), true),
        Bool(value) => (Value::Bool(value), true),
        EmptyObject => (Value::Object(Vec::new()), true),
    };
    let has_value = message.get(field).is_some_and(|old| is_pointer || !is_zero(old));
    if !has_value {
        message.set(field, TreeNode::new(value));
    }
}

fn is_zero(node: &TreeNode) -> bool {
    match &node.value {
        Value::String(text) => text.is_empty(),
        Value::Number(text) => &**text == "0",
        _ => false,
    }
}

/// Sets the current and the old field of the service account to the same name.
fn set_service_account(spec: &mut TreeNode) {
    let fields = ["serviceAccountName", "serviceAccount"];
    let Some(given) = fields.into_iter().find(|field| !text(spec, field).is_empty()) else { return };
    if let Some(account) = spec.get(given).cloned() {
        for field in fields {
            spec.set(field, account.clone());
        }
    }
}

fn set_container_defaults(container: &mut TreeNode) {
    let policy = pull_policy(text(container, "image"));
    set_default(container, "imagePullPolicy", TextIfZero(policy));
    set_each(container, &CONTAINER);
    for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
        visit(container, probe, &mut |probe| set_each(probe, &PROBE));
    }
    for handler in
        ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"]
    {
        visit(container, handler, &mut |handler| set_each(handler, &HANDLER));
    }
    visit(container, "resources", &mut round_up_requirements);
}

/// Returns `Always` for an image with the tag `latest`, or with neither tag nor digest.
fn pull_policy(image: &str) -> &'static str {
    let (name, digest) = match image.split_once('@') {
        Some((name, digest)) => (name, Some(digest)),
        None => (image, None),
    };
    // The host of the registry can have a port, so look for a tag only after the last slash.
    let repository = name.rsplit('/').next().unwrap_or(name);
    match repository.split_once(':') {
        Some((_, "latest")) => "Always",
        None if digest.is_none() && !repository.is_empty() => "Always",
        _ => "IfNotPresent",
    }
}

/// Sets missing requests to the limits.
fn set_requests_from_limits(container: &mut TreeNode) {
    let Some(resources) = container.get_mut("resources") else { return };
    let limits = resources.get("limits").map(TreeNode::distinct_members).unwrap_or_default();
    let requests = resources.get("requests").into_iter().flat_map(TreeNode::entries);
    let requested: HashSet<&str> = requests.map(|(name, _)| name).collect();
    let missing: Vec<_> =
        limits.into_iter().filter(|limit| !requested.contains(&*limit.key)).cloned().collect();
    if missing.is_empty() {
        return;
    }

    set_default(resources, "requests", EmptyObject);
    if let Some(Value::Object(requests)) = resources.get_mut("requests").map(|requests| &mut requests.value) {
        requests.extend(missing);
    }
}

/// Sets a missing host port to the container port. In the network of the host they are the same.
fn set_host_port(port: &mut TreeNode) {
    let Some(number) = port.get("containerPort").map(|node| node.value.clone()) else { return };
    if port.get("hostPort").is_none_or(is_zero) {
        port.set("hostPort", TreeNode::new(number));
    }
}

fn set_volume_defaults(volume: &mut TreeNode) {
    // A volume without a source is an `emptyDir`. An unknown member can be a source of a newer Kubernetes.
    let has_source = volume.entries().any(|(key, _)| key != "name");
    if !has_source {
        volume.set("emptyDir", TreeNode::new(Value::Object(Vec::new())));
    }

    set_each(volume, &VOLUME);
    visit(volume, "ephemeral.volumeClaimTemplate.spec.resources", &mut round_up_requirements);
    visit(volume, "image", &mut |image| {
        let policy = pull_policy(text(image, "reference"));
        set_default(image, "pullPolicy", TextIfZero(policy));
    });
}

fn round_up_requirements(resources: &mut TreeNode) {
    for list in ["limits", "requests"] {
        visit(resources, list, &mut round_up_resources);
    }
}

/// Rounds each resource up to a thousandth.
fn round_up_resources(list: &mut TreeNode) {
    let Value::Object(members) = &mut list.value else { return };
    for member in members {
        let (Value::String(text) | Value::Number(text)) = &mut member.value.value else { continue };
        if let Ok(mut quantity) = Quantity::parse(text) {
            quantity.round_up_to_milli();
            member.value.value = Value::String(quantity.to_string().into());
        }
    }
}

#[cfg(test)]
mod tests;
