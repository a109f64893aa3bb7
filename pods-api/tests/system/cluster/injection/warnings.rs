//! The policy warns, and `pods-api inject` prints a note, for the same workloads.

use pods_api_testnode::TestNode;
use serde_json::{Value, json};

use super::{SERVICE_IP, pod};
use crate::cluster::served::TIMEOUT;
use crate::harness::{eventually, stderr};
use crate::support::inject;

const PLAIN: &str = "containers: [{name: a}]";
const PARTLY_MOVED: &str =
    "containers: [{name: a, volumeMounts: [{name: a, mountPath: STANDARD}]}, {name: b}],
    volumes: [{name: a, emptyDir: {}}]";

/// The kind of a workload, the fields of its pod, and what both must say.
const CASES: [(&str, &str, &str); 11] = [
    ("Deployment", PLAIN, "this is no DaemonSet"),
    ("CronJob", "containers: [{name: a}], restartPolicy: Never", "this is no DaemonSet"),
    ("Pod", PLAIN, "this is no DaemonSet"),
    ("DaemonSet", PLAIN, ""),
    ("DaemonSet", "containers: [{name: a}], os: {name: windows}", "no server runs on Windows"),
    (
        "DaemonSet",
        "containers: [{name: a}], automountServiceAccountToken: false",
        "no container has a service",
    ),
    ("Pod", "containers: [{name: a}], automountServiceAccountToken: false", "no container has a service"),
    ("DaemonSet", PARTLY_MOVED, "is not moved, because it has no service account token"),
    ("DaemonSet", PARTLY_MOVED, "still leads to the API server, because not all containers are moved"),
    ("DaemonSet", "containers: [{name: a, args: [--kubeconfig=/a]}]", "has a kubeconfig"),
    (
        "DaemonSet",
        "containers: [{name: a, volumeMounts: [{name: a, mountPath: /a}]}], volumes: [{name: a, hostPath: {path: /etc/cni}}]",
        "writes a CNI configuration",
    ),
];

/// Deletes the Service at the end.
pub(super) fn expect(node: &TestNode) {
    let of = |object: &Value| warnings(node, &["create", "--dry-run=server"], object);
    let plain = workload("Pod", PLAIN);
    eventually("the first warning", TIMEOUT, || (!of(&plain).is_empty()).then_some(()));
    for (kind, fields, expected) in CASES {
        let object = workload(kind, fields);
        for said in [of(&object), stderr(&inject::run(&["--service-ip", SERVICE_IP], object.to_string()))] {
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{object}: {said}");
        }
    }

    let mut misplaced = workload("DaemonSet", PLAIN);
    misplaced["spec"]["template"]["metadata"]["labels"] = json!({"app": "agent"});
    assert_eq!(of(&misplaced), "", "a workload without the label");
    misplaced["metadata"]["labels"] = json!({"pods-api/view": "node"});
    assert!(of(&misplaced).contains("it is not in the pod template"));

    let mut existing = workload("Pod", "containers: [{name: a}], nodeSelector: {pool: none}");
    existing["metadata"] = json!({"name": "existing"});
    assert_eq!(warnings(node, &["create"], &existing), "");
    assert!(warnings(node, &["label", "pods-api/view=node"], &existing).contains("this pod exists already"));
    assert_eq!(warnings(node, &["label", "other=label"], &existing), "");

    node.kubectl(&["label", "namespace/kube-public", "pod-security.kubernetes.io/enforce=baseline"]).unwrap();
    let mut confined = workload("DaemonSet", PLAIN);
    confined["metadata"]["namespace"] = "kube-public".into();
    eventually("a warning about Pod Security", TIMEOUT, || of(&confined).find("forbids hostPath"));
    let mut confined = plain.clone();
    confined["metadata"]["namespace"] = "kube-public".into();
    assert!(!super::admit(node, &confined).unwrap()["spec"].to_string().contains("pods-api"));

    node.kubectl(&["delete", "--namespace=kube-system", "service/local-pods-api"]).unwrap();
    eventually("a warning about the Service", TIMEOUT, || of(&plain).find("local-pods-api is missing"));
}

fn workload(kind: &str, fields: &str) -> Value {
    let mut pod = pod(&format!("{{{fields}}}"));
    pod["metadata"]["labels"]["app"] = "agent".into();
    let template = json!({"metadata": {"labels": pod["metadata"]["labels"]}, "spec": pod["spec"]});
    let (version, spec) = match kind {
        "Pod" => return pod,
        "CronJob" => {
            ("batch/v1", json!({"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}))
        }
        _ => ("apps/v1", json!({"selector": {"matchLabels": {"app": "agent"}}, "template": template})),
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": "agent"}, "spec": spec})
}

/// Runs a command of kubectl that must succeed for an object, and returns its warnings.
fn warnings(node: &TestNode, command: &[&str], object: &Value) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&file, object).unwrap();
    let output =
        node.command("kubectl").unwrap().args(command).arg("--filename").arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{object}: {}", stderr(&output));
    stderr(&output)
}
