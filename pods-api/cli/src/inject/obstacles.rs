//! Finds what keeps a pod or a container from the server. `templates/_policies.tpl` and
//! `templates/warnings.yaml` of the chart have the same rules.
//!
//! A container is not moved if its token comes from a Secret, or if the token volume has a Secret or a
//! `ConfigMap` without `items`. The server needs the items to create their links.

use std::collections::HashSet;

use serde_json::Value;

use super::fields::items;

/// The labels of nodes that cannot run a server.
const LABELS_WITHOUT_SERVER: [(&str, &str); 4] = [
    ("kubernetes.io/os", "windows"),
    ("beta.kubernetes.io/os", "windows"),
    ("eks.amazonaws.com/compute-type", "fargate"),
    ("type", "virtual-kubelet"),
];

/// The server knows the keys of these config maps.
const KNOWN_CONFIG_MAPS: [&str; 2] = ["kube-root-ca.crt", "openshift-service-ca.crt"];

/// Says why a whole pod must stay as it is.
pub(super) fn of_pod(pod: &Value) -> Option<&'static str> {
    if pod["metadata"]["annotations"].get("kubernetes.io/config.mirror").is_some() {
        return Some("it is the mirror of a static pod");
    }
    if installs_cni_plugin(&pod["spec"]) {
        return Some("it writes a CNI configuration, and pods-api does not serve the CNI plugin on the host");
    }
    let annotation =
        |name: &str| &pod["metadata"]["annotations"][format!("vault.hashicorp.com/agent-{name}")];
    if annotation("inject") == "true" && annotation("service-account-token-volume-name").is_null() {
        return Some(
            "the containers of Vault's injector would get no token; let the chart's admission policy move the pod, or set the \
             annotation vault.hashicorp.com/agent-service-account-token-volume-name to pods-api-serviceaccount-token",
        );
    }
    let spec = &pod["spec"];
    let selector = &spec["nodeSelector"];
    let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let terms = items(&required["nodeSelectorTerms"]);
    let has_no_server = spec["os"]["name"] == "windows"
        || spec["securityContext"]["windowsOptions"]["hostProcess"] == true
        || selector.get("node.kubernetes.io/windows-build").is_some()
        || LABELS_WITHOUT_SERVER.iter().any(|&(key, value)| selector[key] == value)
        || (!terms.is_empty()
            && terms.iter().all(|term| items(&term["matchExpressions"]).iter().any(excludes_servers)));
    has_no_server.then_some("no server runs on Windows, Fargate and virtual nodes")
}

/// Says why the requests of a moved container may not reach the server.
pub(super) fn of_container(container: &Value) -> Option<&'static str> {
    let sets = |name: &str| items(&container["env"]).iter().any(|variable| variable["name"] == name);
    let words = items(&container["command"]).iter().chain(items(&container["args"]));
    let has_kubeconfig =
        sets("KUBECONFIG") || words.filter_map(Value::as_str).any(|word| word.contains("-kubeconfig"));
    has_kubeconfig.then_some("has a kubeconfig, and still asks the server that this file names")
}

/// Such a pod writes its own address of the API server into a kubeconfig, with a token that names no pod.
fn installs_cni_plugin(spec: &Value) -> bool {
    let containers = items(&spec["initContainers"]).iter().chain(items(&spec["containers"]));
    let mounts = containers.flat_map(|container| items(&container["volumeMounts"]));
    let written: HashSet<_> =
        mounts.filter(|mount| mount["readOnly"] != true).map(|mount| &mount["name"]).collect();
    items(&spec["volumes"]).iter().any(|volume| {
        let path = volume["hostPath"]["path"].as_str().unwrap_or_default().trim_end_matches('/');
        (path == "/etc/cni" || (path.contains("/cni/") && path.ends_with("/net.d")))
            && written.contains(&volume["name"])
    })
}

/// Whether a volume has a token that names the pod, which one from a Secret does not. It must also name its
/// other files, because the server creates a link to each.
pub(super) fn is_movable(volume: &Value) -> bool {
    let lists_items = |source: &Value| source.is_null() || !items(&source["items"]).is_empty();
    let sources = items(&volume["projected"]["sources"]);
    sources.iter().any(|source| source["serviceAccountToken"]["path"] == "token")
        && sources.iter().all(|source| {
            let is_known = KNOWN_CONFIG_MAPS.iter().any(|name| source["configMap"]["name"] == *name);
            lists_items(&source["secret"]) && (is_known || lists_items(&source["configMap"]))
        })
}

/// Whether only nodes without a server meet a requirement of a node affinity.
fn excludes_servers(requirement: &Value) -> bool {
    let Some(&(key, without_server)) =
        LABELS_WITHOUT_SERVER.iter().find(|(key, _)| requirement["key"] == *key)
    else {
        return false;
    };
    let mut values = items(&requirement["values"]).iter();
    match requirement["operator"].as_str() {
        Some("In") => values.all(|value| value == without_server),
        Some("NotIn") => key.ends_with("/os") && values.any(|value| value == "linux"),
        _ => false,
    }
}
