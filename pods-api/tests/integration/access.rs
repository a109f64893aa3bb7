//! Tests of the access policy, of the identification of callers, and of the capabilities of the server.

mod entries;
mod peers;
mod pid_namespace;
mod privileges;
mod profiles;
mod rules;

/// A static pod with a secret in its environment, and an annotation that tests change.
fn manifest(uid: &str, namespace: &str, secret: &str, note: &str) -> String {
    serde_json::json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "namespace": namespace, "uid": uid, "labels": {"app": "web", "tier": "front"},
            "annotations": {"note": note, "kubectl.kubernetes.io/last-applied-configuration": secret}},
        "spec": {
            "initContainers": [{"name": "init", "image": "registry.example/init:1",
                "env": [{"name": "INIT", "value": secret}]}],
            "containers": [{"name": "main", "image": "registry.example/main:1",
                "env": [{"name": "TOKEN", "value": secret}],
                "envFrom": [{"secretRef": {"name": secret}}]}]}
    })
    .to_string()
}
