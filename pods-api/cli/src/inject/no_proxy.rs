//! Adds the node IP to `NO_PROXY`, so that a container with an HTTP proxy reaches pods-api directly.
//! `templates/injection.yaml` of the chart does the same.
//!
//! The kubelet expands `$(NAME)` also for variables from `envFrom`, which a manifest does not show. It leaves
//! a reference to a missing variable as it is, and that text matches no host.

use serde_json::{Value, json};

use super::fields::items;

const NAMES: [&str; 2] = ["NO_PROXY", "no_proxy"];
const PROXIES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

/// The values of [`NAMES`] if the container sets neither. Programs differ in which they prefer, so both get
/// both lists.
const OF_UNKNOWN: [&str; 2] =
    ["$(KUBERNETES_SERVICE_HOST),$(NO_PROXY),$(no_proxy)", "$(KUBERNETES_SERVICE_HOST),$(NO_PROXY)"];

/// Changes the variables of a container that has `KUBERNETES_SERVICE_HOST` already.
pub(super) fn add(container: &mut Value) {
    let old = items(&container["env"]);
    let sets = |names: &[&str]| old.iter().any(|variable| names.iter().any(|name| variable["name"] == *name));
    let mut env = Vec::new();
    for variable in old {
        env.push(variable.clone());
        // Some programs understand `*` only as the whole value.
        if let Some(name) =
            NAMES.into_iter().find(|name| variable["name"] == *name && variable["value"] != "*")
        {
            env.last_mut().expect("it was just added")["name"] = replaced(name).into();
            env.push(extension(name));
        }
    }
    if !sets(&NAMES) && (sets(&PROXIES) || !items(&container["envFrom"]).is_empty()) {
        env.extend(of_unknown());
    }
    container["env"] = env.into();
}

/// Undoes [`add`].
pub(super) fn remove(container: &mut Value) {
    let Some(Value::Array(env)) = container.get_mut("env") else { return };
    if env.ends_with(&of_unknown()) {
        env.truncate(env.len() - NAMES.len());
    }
    env.dedup_by(|variable, previous| {
        let name =
            NAMES.into_iter().find(|name| previous["name"] == replaced(name) && *variable == extension(name));
        let Some(name) = name else { return false };
        previous["name"] = name.into();
        true
    });
}

/// Whether [`add`] adds such an item to `env`.
pub(super) fn is_added(variable: &Value) -> bool {
    NAMES.iter().any(|name| variable["name"] == *name)
        && (of_unknown().contains(variable) || NAMES.map(extension).contains(variable))
}

fn replaced(name: &str) -> String {
    format!("REPLACED_{name}")
}

/// The variable that follows the container's own, so that later variables can still refer to it.
fn extension(name: &str) -> Value {
    json!({"name": name, "value": format!("$(KUBERNETES_SERVICE_HOST),$({})", replaced(name))})
}

fn of_unknown() -> [Value; 2] {
    [0, 1].map(|index| json!({"name": NAMES[index], "value": OF_UNKNOWN[index]}))
}
