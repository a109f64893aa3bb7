//! Starts the pods of `tests/clients/twins/pods.yaml`.

use std::fs;
use std::path::Path;
use std::process::Command;

use pods_api_testnode::{Clients, NODE_NAME, TEST_IMAGE, slow_tools};
use serde_json::{Value, json};

use super::Twin;
use crate::clients::installed;
use crate::cluster::agent::KUBECTL_TIMEOUT;
use crate::cluster::moved::agents::Cluster;
use crate::harness::{cannot_run, root, stderr};

const RBAC: &str = "rbac.authorization.k8s.io/v1";

/// Whether the programs are installed. If not, reports that the test cannot run.
pub(crate) fn are_installed() -> bool {
    if !slow_tools::kopf().exists() || !slow_tools::stern().exists() {
        cannot_run("kopf or stern is missing");
        return false;
    }
    Clients::Twins.find().is_some() && Clients::Java.find().is_some()
}

/// Creates both pods of each program, and waits until they are ready.
pub(super) fn start<const N: usize>(cluster: &Cluster, programs: [&'static str; N]) -> [[Twin; 2]; N] {
    let descriptions = descriptions();
    let names = |program: &str| ["moved", "unmoved"].map(|side| format!("{program}-{side}"));
    let mut items = Vec::new();
    for program in programs {
        let view = descriptions[program]["view"].as_str().unwrap_or("node");
        let ([moved, unmoved], mut description) = (names(program), descriptions[program].clone());
        items.extend(objects(&moved, &json!({"pods-api/view": view}), &description));
        // In the outage, this probe would start a crash loop. Its backoff then delays a later restart by
        // minutes.
        description["spec"]["containers"][0].as_object_mut().unwrap().remove("livenessProbe");
        items.extend(objects(&unmoved, &json!({}), &description));
    }
    cluster.create(&json!({"apiVersion": "v1", "kind": "List", "items": items}));
    cluster.kubectl(&["wait", "--for=condition=Ready", "pods", "--all", KUBECTL_TIMEOUT]);
    programs.map(|program| {
        names(program).map(|name| {
            let address = cluster.kubectl(&["get", "pod", &name, "--output=jsonpath={.status.podIP}"]);
            Twin { program, name, address }
        })
    })
}

/// Reads the file, with the paths of this machine in it.
fn descriptions() -> Value {
    let java =
        stderr(&Command::new("java").args(["-XshowSettings:properties", "-version"]).output().unwrap());
    let home = Path::new(java.lines().find_map(|line| line.trim().strip_prefix("java.home = ")).unwrap());
    let setting = home.join("conf/net.properties").canonicalize().unwrap();
    let mut text = fs::read_to_string(Clients::Twins.sources().join("pods.yaml")).unwrap();
    for (name, path) in [
        ("$JAVA_HOME", home),
        ("$JAVA_SETTINGS", setting.parent().unwrap()),
        ("$JAVA_CLASSES", &Clients::Java.directory()),
        ("$INSTALLED", &installed()),
        ("$PROGRAMS", &Clients::Twins.directory()),
        ("$CLIENTS", &root().join("pods-api/tests/clients")),
    ] {
        text = text.replace(name, path.canonicalize().unwrap().to_str().unwrap());
    }
    serde_saphyr::from_str(&text).unwrap()
}

/// Returns a pod, after its account and its rights.
fn objects(name: &str, labels: &Value, description: &Value) -> [Value; 4] {
    let mut spec = description["spec"].clone();
    spec["serviceAccountName"] = name.into();
    let container = &mut spec["containers"][0];
    container["name"] = name.into();
    container["image"] = TEST_IMAGE.into();
    container["env"] = json!([{"name": "NODE_NAME", "value": NODE_NAME}]);
    let push = |list: &mut Value, item: Value| {
        *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();
    };
    for (index, (in_pod, on_node)) in description["files"].as_object().unwrap().iter().enumerate() {
        let name = format!("files-{index}");
        push(&mut spec["volumes"], json!({"name": name, "hostPath": {"path": on_node}}));
        let mount = json!({"name": name, "mountPath": in_pod, "readOnly": true});
        push(&mut spec["containers"][0]["volumeMounts"], mount);
    }
    let metadata = json!({"name": name});
    [
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}),
        json!({"apiVersion": RBAC, "kind": "ClusterRole", "metadata": metadata, "rules": description["rules"]}),
        json!({
            "apiVersion": RBAC,
            "kind": "ClusterRoleBinding",
            "metadata": metadata,
            "roleRef": {"kind": "ClusterRole", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": "default"}],
        }),
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec}),
    ]
}
