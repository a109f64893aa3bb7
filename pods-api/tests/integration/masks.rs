//! The field masks of the manual and of `examples/masks` give each kind of agent the results of whole pods.
//!
//! Each function below computes what such an agent reports about a pod, by the rules of Kubernetes.

use pods_api::wire::{Mask, encode_pod, parse_yaml, pod_to_json};
use serde_json::{Value, json};

use crate::support::documents::read;

type Agent = fn(&Value) -> Value;

/// By the name of the file with the narrow mask.
const AGENTS: [(&str, Agent); 7] = [
    ("network", network),
    ("security", security),
    ("identity", identity),
    ("log-shipper", log_shipper),
    ("monitoring", monitoring),
    ("energy", energy),
    ("readiness", readiness),
];

#[test]
fn masks_give_the_results_of_whole_pods() {
    let page = read("docs/grpc.md");
    let (_, section) = page.split_once("### Masks of common agents").unwrap();
    let rows: Vec<_> = section.lines().filter(|line| line.starts_with("| ") && line.contains('`')).collect();
    assert_eq!(rows.len(), AGENTS.len(), "each row needs an agent here");

    for (name, agent) in AGENTS {
        let row = rows.iter().find(|row| row.contains(&format!("/{name}.txt"))).unwrap();
        let recommended = row.split('`').nth(1).unwrap();
        for mask in [recommended, &narrow_paths(name).join(",")] {
            assert_eq!(results(agent, mask), results(agent, "*"), "{name} with {mask}");
        }
    }
}

/// This also shows that the pods have every field that a result depends on.
#[test]
fn narrow_masks_need_each_of_their_paths() {
    for (name, agent) in AGENTS {
        let paths = narrow_paths(name);
        let right = results(agent, "*");
        for index in 0..paths.len() {
            let mut others = paths.clone();
            let omitted = others.remove(index);
            assert!(results(agent, &others.join(",")) != right, "{name} does not need {omitted}");
        }
    }
}

fn narrow_paths(name: &str) -> Vec<String> {
    read(&format!("examples/masks/{name}.txt")).lines().map(str::to_owned).collect()
}

fn results(agent: Agent, mask: &str) -> Vec<Value> {
    let mask = Mask::parse(mask).unwrap();
    let pods = parse_yaml(include_bytes!("masks.yaml")).unwrap();
    let mut results = Vec::new();
    for pod in pods.items() {
        let mut masked = Vec::new();
        mask.project(&encode_pod(pod).unwrap(), &mut masked).unwrap();
        results.push(agent(&pod_to_json(&masked).unwrap()));
    }
    results
}

/// The endpoint of a pod, to which network policies apply. They can name a port of a sidecar.
fn network(pod: &Value) -> Value {
    let long_running = items(&pod["spec"]["containers"]).chain(sidecars(pod));
    let ports: Vec<_> = long_running.flat_map(|container| items(&container["ports"])).collect();
    json!({
        "pod": name_of(pod),
        "labels": pod["metadata"]["labels"],
        "annotations": pod["metadata"]["annotations"],
        "account": pod["spec"]["serviceAccountName"],
        "addresses": own_addresses(pod),
        "ports": ports,
        "is_terminating": is_terminating(pod),
    })
}

/// What each container runs, and what it can do to the node.
fn security(pod: &Value) -> Value {
    let spec = &pod["spec"];
    let mut containers = Vec::new();
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in items(&spec[list]) {
            let status = status_of(pod, container);
            let mut context = spec["securityContext"].as_object().cloned().unwrap_or_default();
            context.extend(container["securityContext"].as_object().cloned().unwrap_or_default());
            let is_mounted =
                |volume: &&Value| items(&container["volumeMounts"]).any(|it| it["name"] == volume["name"]);
            let mounted = items(&spec["volumes"]).filter(is_mounted);
            let host_paths: Vec<_> =
                mounted.filter_map(|volume| volume["hostPath"]["path"].as_str()).collect();
            containers.push(json!([
                status["containerID"],
                status["imageID"],
                status["state"],
                context,
                host_paths
            ]));
        }
    }
    json!({
        "workload": workload_of(pod),
        "account": spec["serviceAccountName"],
        "shares_with_host": [spec["hostNetwork"], spec["hostPID"], spec["hostIPC"], spec["hostUsers"]],
        "addresses": own_addresses(pod),
        "containers": containers,
    })
}

/// The selectors by which a container gets its identity.
fn identity(pod: &Value) -> Value {
    let containers =
        statuses(pod).map(|it| json!([it["containerID"], it["name"], it["image"], it["imageID"]]));
    json!([workload_of(pod), pod["spec"]["serviceAccountName"], Value::from_iter(containers)])
}

/// The labels of the log files of each container, also of the one before a crash.
fn log_shipper(pod: &Value) -> Value {
    let mut files = Vec::new();
    for status in statuses(pod) {
        let is_sidecar = sidecars(pod).any(|sidecar| sidecar["name"] == status["name"]);
        let ids = [&status["containerID"], &status["lastState"]["terminated"]["containerID"]];
        files.push(json!([ids, status["name"], status["image"], is_sidecar]));
    }
    json!({
        "pod": name_of(pod),
        "labels": pod["metadata"]["labels"],
        "annotations": pod["metadata"]["annotations"],
        "node": pod["spec"]["nodeName"],
        "addresses": [pod["status"]["podIP"], pod["status"]["podIPs"]],
        "files": files,
    })
}

/// The usual metrics of a pod's state, and what the pod takes from its node.
fn monitoring(pod: &Value) -> Value {
    let status = &pod["status"];
    let state = match status["reason"].as_str() {
        _ if is_terminating(pod) => "Terminating",
        Some(reason) => reason,
        None => status["phase"].as_str().unwrap_or_default(),
    };
    let specs = items(&pod["spec"]["initContainers"]).chain(items(&pod["spec"]["containers"]));
    let limits: Vec<_> = specs.map(|it| json!([it["name"], it["resources"]["limits"]])).collect();
    json!({
        "workload": workload_of(pod),
        "times": [pod["metadata"]["creationTimestamp"], status["startTime"]],
        "state": [state, status["phase"], status["qosClass"]],
        "conditions": status["conditions"],
        "containers": statuses(pod).collect::<Vec<_>>(),
        "limits": limits,
        "millicores": requested_millicores(pod),
    })
}

/// The CPU request of a pod as the scheduler counts it. During a resize, that is the larger of the two sizes.
fn requested_millicores(pod: &Value) -> u64 {
    let millicores = |list: &Value| -> u64 {
        list["cpu"].as_str().map_or(0, |text| text.strip_suffix('m').unwrap().parse().unwrap())
    };
    let request = |spec: &Value, status: &Value| {
        let lists =
            [&spec["resources"]["requests"], &status["resources"]["requests"], &status["allocatedResources"]];
        lists.into_iter().map(millicores).max().unwrap()
    };
    let of_container = |container| request(container, status_of(pod, container));
    let overhead = millicores(&pod["spec"]["overhead"]);
    if pod["spec"]["resources"]["requests"]["cpu"].is_string() {
        return request(&pod["spec"], &pod["status"]) + overhead;
    }

    let mut of_sidecars = 0;
    let mut peak = 0;
    for container in items(&pod["spec"]["initContainers"]) {
        peak = peak.max(of_sidecars + of_container(container));
        if container["restartPolicy"] == "Always" {
            of_sidecars += of_container(container);
        }
    }
    let of_regular: u64 = items(&pod["spec"]["containers"]).map(of_container).sum();
    peak.max(of_sidecars + of_regular) + overhead
}

/// The names to which the usage of each container ID is charged.
fn energy(pod: &Value) -> Value {
    statuses(pod).map(|status| json!([status["containerID"], name_of(pod), status["name"]])).collect()
}

/// The addresses to which a load balancer sends requests.
fn readiness(pod: &Value) -> Value {
    if has_condition(pod, "Ready", "True") && !is_terminating(pod) {
        return json!([pod["metadata"]["uid"], pod["status"]["podIPs"]]);
    }
    Value::Null
}

fn name_of(pod: &Value) -> Value {
    json!([pod["metadata"]["namespace"], pod["metadata"]["name"], pod["metadata"]["uid"]])
}

fn workload_of(pod: &Value) -> Value {
    json!([
        name_of(pod),
        pod["metadata"]["labels"],
        pod["metadata"]["ownerReferences"],
        pod["spec"]["nodeName"]
    ])
}

/// A pod that has finished or lost its sandbox still shows addresses that another pod can have.
fn own_addresses(pod: &Value) -> &Value {
    let has_finished = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let has_no_sandbox = has_condition(pod, "PodReadyToStartContainers", "False");
    if has_finished || has_no_sandbox || pod["spec"]["hostNetwork"] == true {
        return &Value::Null;
    }
    &pod["status"]["podIPs"]
}

fn is_terminating(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_string()
}

fn has_condition(pod: &Value, kind: &str, status: &str) -> bool {
    items(&pod["status"]["conditions"]).any(|it| it["type"] == kind && it["status"] == status)
}

fn sidecars(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["spec"]["initContainers"]).filter(|container| container["restartPolicy"] == "Always")
}

fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
    lists.into_iter().flat_map(|list| items(&pod["status"][list]))
}

fn status_of<'a>(pod: &'a Value, container: &Value) -> &'a Value {
    statuses(pod).find(|status| status["name"] == container["name"]).unwrap_or(&Value::Null)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
