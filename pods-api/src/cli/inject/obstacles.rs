//! Finds what keeps a pod or a container from the server. `templates/_policies.tpl` and `templates/warnings.yaml` of the
//! chart have the same rules.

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
    let (spec, selector) = (&pod["spec"], &pod["spec"]["nodeSelector"]);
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
pub(super) fn of_container(container: &Value) -> impl Iterator<Item = &'static str> + use<> {
    let sets = |name: &str| items(&container["env"]).iter().any(|variable| variable["name"] == name);
    let words = items(&container["command"]).iter().chain(items(&container["args"]));
    let has_kubeconfig =
        sets("KUBECONFIG") || words.filter_map(Value::as_str).any(|word| word.contains("-kubeconfig"));
    let has_proxy = sets("HTTPS_PROXY") || sets("https_proxy");
    let obstacles = [
        has_kubeconfig.then_some("has a kubeconfig, and still asks the server that this file names"),
        has_proxy.then_some("has a proxy; its NO_PROXY must cover the addresses of the nodes"),
    ];
    obstacles.into_iter().flatten()
}

/// Whether a volume has a token that names the pod, which one from a Secret does not. It must also name its other files,
/// because the server creates a link to each.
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
