//! The documents with which clients find out what a Kubernetes API offers.

use serde_json::{Value, json};

/// The minor version of Kubernetes whose pods this server knows: that of the schema in `proto/`.
const MINOR: &str = "37";

/// `/api`: the versions of the core group.
pub(super) fn core_versions() -> Value {
    json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []})
}

/// `/apis`: there are no other groups. Clients take an error for a broken server.
pub(super) fn groups() -> Value {
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": []})
}

/// `/api/v1`. As at the API server, it also has the resources that the caller may not read. So a client gets
/// as far as the 403 that names the setting.
pub(super) fn core_resources() -> Value {
    let resource = |name: &str, kind: &str, short_name: &str, is_namespaced: bool| {
        json!({
            "name": name,
            "singularName": kind.to_lowercase(),
            "namespaced": is_namespaced,
            "kind": kind,
            "verbs": ["get", "list", "watch"],
            "shortNames": [short_name],
        })
    };
    let mut pods = resource("pods", "Pod", "po", true);
    pods["categories"] = json!(["all"]);
    json!({
        "kind": "APIResourceList",
        "groupVersion": "v1",
        "resources": [pods, resource("namespaces", "Namespace", "ns", false), resource("nodes", "Node", "no", false)],
    })
}

/// `/version`. Some clients reject it unless every field is present.
pub(super) fn version() -> Value {
    json!({
        "major": "1",
        "minor": MINOR,
        "gitVersion": format!("v1.{MINOR}.0+pods-api.{}", env!("CARGO_PKG_VERSION")),
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, go_architecture()),
    })
}

/// The name that Go has for the architecture, as in labels of nodes.
fn go_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
