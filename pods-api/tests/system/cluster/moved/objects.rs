//! Compares the objects that the agents have with those of the API server.

use std::collections::BTreeMap;

use pods_api_testnode::{NODE_NAME, Version};
use serde_json::{Map, Value, json};

use super::agents::{Agent, Cluster, KUBECTL, PROMETHEUS, VECTOR, output, retry};

/// The labels of a target of Prometheus that are compared, each with the field that it comes from.
const TARGET_LABELS: [(&str, &str, &str); 9] = [
    ("pods", "pod_uid", "/metadata/uid"),
    ("pods", "pod_label_round", "/metadata/labels/round"),
    ("pods", "pod_annotation_note", "/metadata/annotations/note"),
    ("pods", "pod_node_name", "/spec/nodeName"),
    ("pods", "pod_ip", "/status/podIP"),
    ("pods", "pod_phase", "/status/phase"),
    ("nodes", "node_label_round", "/metadata/labels/round"),
    ("services", "service_label_round", "/metadata/labels/round"),
    ("services", "service_type", "/spec/type"),
];

/// Objects by their resource, and their namespace and name.
pub(super) type Objects = BTreeMap<(String, String), Value>;

/// Changes an object of each resource, and waits until all agents have the changes and the manager has
/// written its own.
#[track_caller]
pub(super) fn change_and_compare(cluster: &mut Cluster, stage: &str) {
    cluster.round += 1;
    let round = cluster.round.to_string();
    let node = format!("node/{NODE_NAME}");
    // For Vector, the objects leave and come back in turn.
    let is_odd = cluster.round % 2 == 1;
    let labels = [format!("round={round}"), format!("vector.dev/exclude={is_odd}"), format!("held={is_odd}")];
    let objects = ["pod/web", "pod/elsewhere", "namespace/shop", &node, "service/web", "configmap/settings"];
    let command = ["label", "--overwrite", "--namespace=shop"];
    cluster.kubectl(&[&command[..], &objects, &labels.each_ref().map(String::as_str)].concat());
    retry(&format!("the manager to add or remove its finalizer {stage}"), || {
        let finalizers = cluster.kubectl(&[
            "get",
            "--namespace=shop",
            "pod/web",
            "--output=jsonpath={.metadata.finalizers}",
        ]);
        if finalizers.contains("held") == is_odd {
            Ok(())
        } else {
            Err(format!("the pod has {finalizers:?}"))
        }
    });
    compare(cluster, stage);
    retry(&format!("the manager to reconcile {stage}"), || {
        let field = "--output=jsonpath={.metadata.annotations.reconciled}";
        let reconciled = cluster.kubectl(&["get", "--namespace=shop", "configmap/settings", field]);
        if reconciled == round { Ok(()) } else { Err(format!("it is in round {reconciled:?} of {round}")) }
    });
}

/// Waits until each agent has the objects of the API server that it asks for.
#[track_caller]
pub(super) fn compare(cluster: &Cluster, stage: &str) {
    // Prometheus is the slowest, so it comes last.
    for agent in cluster.agents().rev() {
        retry(&format!("the objects of {} {stage}", agent.name), || {
            let expected = expected(cluster, agent, &of_api_server(cluster));
            let mut found = of_agent(cluster, agent)?;
            if cluster.version == Version::Oldest {
                // pods-api reports this field also where Kubernetes does not have it yet.
                found.values_mut().for_each(|pod| remove_from_each(pod, "containerStatuses", "volumeMounts"));
            }
            difference(&found, &expected)
        });
    }
}

/// Fails with the first object that differs.
pub(super) fn difference(found: &Objects, expected: &Objects) -> Result<(), String> {
    let show = |objects: &Objects, key| objects.get(key).map_or("nothing".to_owned(), Value::to_string);
    // The twins compare their static pod, which has documented differences.
    let mut keys = found.keys().chain(expected.keys()).filter(|(_, name)| !name.starts_with("store/static-"));
    match keys.find(|key| found.get(key) != expected.get(key)) {
        Some(key) => {
            Err(format!("{key:?}\nfound:    {}\nexpected: {}", show(found, key), show(expected, key)))
        }
        None => Ok(()),
    }
}

pub(super) fn of_api_server(cluster: &Cluster) -> Objects {
    of_kubectl(&cluster.kubectl(&["get", &KUBECTL.resources.join(","), "--all-namespaces", "--output=json"]))
}

/// Selects the objects that an agent must have, in the form in which it reports them.
pub(super) fn expected(cluster: &Cluster, agent: &Agent, all: &Objects) -> Objects {
    let is_vector = agent.name == VECTOR.name;
    let mut objects = all.clone();
    objects.retain(|(resource, name), object| {
        let is_excluded = is_vector && object["metadata"]["labels"]["vector.dev/exclude"] == "true";
        let is_selected = match resource.as_str() {
            "pods" if is_vector || (cluster.is_moved && agent.view == "node") => {
                object["spec"]["nodeName"] == NODE_NAME && !is_excluded
            }
            "nodes" if is_vector => name == &format!("/{NODE_NAME}"),
            // It has no address.
            "nodes" if agent.name == PROMETHEUS.name => name != "/node-2",
            _ => !is_excluded,
        };
        is_selected && agent.resources.contains(&resource.as_str())
    });
    if agent.name == PROMETHEUS.name {
        for ((resource, _), object) in &mut objects {
            *object = target(resource, |_, field| object.pointer(field));
        }
    }
    objects
}

/// Returns the objects that an agent has at this moment.
pub(super) fn of_agent(cluster: &Cluster, agent: &Agent) -> Result<Objects, String> {
    if agent.name == PROMETHEUS.name {
        let request = ["wget", "-qO-", "http://127.0.0.1:9090/api/v1/targets"];
        Ok(of_prometheus(&output(&mut cluster.exec(agent.name, &request))?))
    } else if agent.name == KUBECTL.name {
        let get = ["/opt/kubectl", "get", &agent.resources.join(","), "--all-namespaces", "--output=json"];
        Ok(of_kubectl(&output(&mut cluster.exec(agent.name, &get))?))
    } else {
        of_events(&cluster.log(agent).0)
    }
}

fn of_kubectl(list: &str) -> Objects {
    let list: Value = serde_json::from_str(list).unwrap();
    let resource = |object: &Value| format!("{}s", object["kind"].as_str().unwrap().to_lowercase());
    list["items"].as_array().unwrap().iter().map(|object| entry(&resource(object), object.clone())).collect()
}

/// Replays the lines that `tests/clients/agents/README.md` describes.
fn of_events(log: &str) -> Result<Objects, String> {
    let mut objects = Objects::new();
    for line in log.lines() {
        // The last line can be incomplete.
        let [event, resource, list] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            return Err(format!("unknown line: {line}"));
        };
        let list: Vec<Value> = serde_json::from_str(list).map_err(|error| format!("{error}: {line}"))?;
        if event == "list" {
            objects.retain(|(other, _), _| other != resource);
        }
        for (key, object) in list.into_iter().map(|object| entry(resource, object)) {
            if event == "delete" {
                objects.remove(&key);
            } else {
                objects.insert(key, object);
            }
        }
    }
    Ok(objects)
}

fn of_prometheus(answer: &str) -> Objects {
    let answer: Value = serde_json::from_str(answer).unwrap();
    let targets = answer["data"]["droppedTargets"].as_array().unwrap().iter().map(|dropped| {
        let labels = &dropped["discoveredLabels"];
        let label = |name: &str| labels.get(format!("__meta_kubernetes_{name}"));
        let resource = labels["job"].as_str().unwrap();
        let key =
            key(resource, label("namespace"), label(&format!("{}_name", resource.trim_end_matches('s'))));
        (key, target(resource, |name, _| label(name)))
    });
    targets.collect()
}

/// Collects the [`TARGET_LABELS`] of a resource. `find` gets the name of a label and its field.
fn target<'a>(resource: &str, find: impl Fn(&str, &str) -> Option<&'a Value>) -> Value {
    let labels = TARGET_LABELS.iter().filter(|(other, ..)| *other == resource);
    labels.map(|(_, label, field)| (*label, json!(find(label, field)))).collect()
}

fn key(resource: &str, namespace: Option<&Value>, name: Option<&Value>) -> (String, String) {
    let [namespace, name] = [namespace, name].map(|part| part.and_then(Value::as_str).unwrap_or_default());
    (resource.to_owned(), format!("{namespace}/{name}"))
}

/// Removes the documented differences from an object, and its type, which the items of a list do not have.
pub(super) fn entry(resource: &str, mut object: Value) -> ((String, String), Value) {
    let fields = object.as_object_mut().unwrap();
    fields.retain(|name, _| name != "kind" && name != "apiVersion");
    let metadata = object["metadata"].as_object_mut().unwrap();
    metadata.remove("managedFields");
    let key = key(resource, metadata.get("namespace"), metadata.get("name"));
    if resource == "pods" {
        metadata.remove("resourceVersion");
        // The rules `transition-times` and `missed-transitions` allow an earlier and a later time.
        remove_from_each(&mut object, "conditions", "lastTransitionTime");
    }
    remove_empty_fields(&mut object);
    (key, object)
}

/// Removes a field from each item of a list in the status of an object.
fn remove_from_each(object: &mut Value, list: &str, field: &str) {
    let items = object.pointer_mut(&format!("/status/{list}")).and_then(Value::as_array_mut);
    for item in items.into_iter().flatten() {
        item.as_object_mut().unwrap().remove(field);
    }
}

/// Libraries differ in whether they write a field that is null or an empty object.
fn remove_empty_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_empty_fields),
        Value::Object(fields) => fields.retain(|_, field| {
            remove_empty_fields(field);
            !field.is_null() && !field.as_object().is_some_and(Map::is_empty)
        }),
        _ => {}
    }
}
