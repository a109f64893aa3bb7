//! Reads what a program reports about the subjects, without the documented differences.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{MISSING_NAMESPACE, STORE, Twin};
use crate::cluster::moved::agents::{ACCOUNT, Cluster, output};
use crate::cluster::moved::objects;

/// The names of the API server, as a pattern of curl.
const NAMES: &str = "kubernetes{,.default,.default.svc,.default.svc.cluster.local}";

/// The times of conditions. The rules `transition-times` and `missed-transitions` allow earlier and later
/// ones.
const TRANSITION_TIMES: [&str; 4] = [
    "kube_pod_status_container_ready_time{",
    "kube_pod_status_initialized_time{",
    "kube_pod_status_ready_time{",
    "kube_pod_status_scheduled_time{",
];

/// A static pod has its own UID and time of creation, and lacks the fields that the API server adds to its
/// mirror.
const OF_STATIC_PODS: [&str; 8] = [
    "/metadata/uid ",
    "/k8s.pod.uid ",
    "/metadata/creationTimestamp ",
    "/k8s.pod.start_time ",
    "kube_pod_created{",
    "/metadata/generation ",
    "/spec/preemptionPolicy ",
    "/spec/priority ",
];

/// Facts, each after the name of the object that it is about.
pub(super) type Report = BTreeSet<(String, String)>;

pub(super) fn compare(moved: &Report, unmoved: &Report) -> Result<(), String> {
    let only = |one: &Report, other| format!("{:#?}", one.difference(other).collect::<Vec<_>>());
    if moved == unmoved {
        return Ok(());
    }
    Err(format!("\nonly moved: {}\nonly unmoved: {}", only(moved, unmoved), only(unmoved, moved)))
}

pub(super) fn read(cluster: &Cluster, twin: &Twin, subjects: &[String]) -> Result<Report, String> {
    let fetch = |path: &str| cluster.fetch(&format!("http://{}:8080/{path}", twin.address));
    let subjects = format!("{{{}}}", subjects.join(","));
    let mut report = match twin.program {
        "k8sattributes" => {
            of_logs(&fetch(&format!("{STORE}/{subjects}"))?, "k8s.namespace.name", "k8s.pod.name")
        }
        "vlagent" => of_logs(&fetch("")?, "kubernetes.pod_namespace", "kubernetes.pod_name"),
        "kube-state-metrics" => fetch("metrics")?.lines().filter_map(of_metric).collect(),
        "fabric8" => of_objects(&fetch("")?),
        _ => {
            let script = format!(
                "cd {ACCOUNT}; /usr/bin/curl -sS --max-time 10 --fail-early --fail-with-body --cacert ca.crt \
                 --oauth2-bearer \"$(cat token)\" 'https://{NAMES}/api/v1/namespaces/{STORE}/pods/{subjects}'"
            );
            of_objects(&output(&mut cluster.exec(&twin.name, &["sh", "-c", &script]))?)
        }
    };
    report.retain(|(name, fact)| {
        let is_one_of = |starts: &[&str]| starts.iter().any(|start| fact.starts_with(start));
        !(is_one_of(&TRANSITION_TIMES) || (is_static(name) && is_one_of(&OF_STATIC_PODS)))
    });
    Ok(report)
}

fn is_compared(namespace: Option<&str>) -> bool {
    matches!(namespace, Some(STORE | MISSING_NAMESPACE))
}

fn is_static(name: &str) -> bool {
    name.starts_with("static-")
}

fn values(text: &str) -> impl Iterator<Item = Value> {
    serde_json::Deserializer::from_str(text).into_iter().map(Result::unwrap)
}

/// `namespace` and `name` are the fields of a log that name its pod.
fn of_logs(text: &str, namespace: &str, name: &str) -> Report {
    let logs = values(text).filter(|log| is_compared(log[namespace].as_str()));
    logs.flat_map(|log| facts(log[name].as_str().unwrap(), "", &log)).collect()
}

fn of_objects(text: &str) -> Report {
    let mut report = Report::new();
    for object in values(text) {
        let metadata = &object["metadata"];
        let name = metadata["name"].as_str().unwrap().to_owned();
        if name == STORE || is_compared(metadata["namespace"].as_str()) {
            let (_, object) = objects::entry(if name == STORE { "namespaces" } else { "pods" }, object);
            report.extend(facts(&name, "", &object));
        }
    }
    report
}

fn of_metric(line: &str) -> Option<(String, String)> {
    let label = |name: &str| line.split_once(&format!("{name}=\""))?.1.split('"').next();
    let pod = label(",pod").filter(|_| is_compared(label("{namespace")))?;
    let line = if is_static(pod) { line.replace(label(",uid")?, "") } else { line.to_owned() };
    Some((pod.to_owned(), line))
}

/// Returns a fact for each scalar in a value, with its path.
fn facts(name: &str, path: &str, value: &Value) -> Report {
    match value {
        Value::Object(fields) => {
            fields.iter().flat_map(|(key, field)| facts(name, &format!("{path}/{key}"), field)).collect()
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| facts(name, &format!("{path}/{index}"), item))
            .collect(),
        _ => [(name.to_owned(), format!("{path} {value}"))].into(),
    }
}
