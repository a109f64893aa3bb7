//! The node reboots, and the server keeps its state directory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use pods_api_cli::compare::{Difference, differences, find_rule};
use pods_api_testnode::{Component, Logind, NODE_NAME, Options, TEST_IMAGE};
use pods_api_wire::{encode_pod, parse_json};
use serde_json::{Value, json};

use super::events::NamedPod;
use super::served::{ServedNode, TIMEOUT};
use crate::harness::{eventually, succeed};

const NEW_ADDRESS: &str = "192.0.2.2";
const POLL: Duration = Duration::from_millis(500);
const STATIC_PODS: [&str; 2] = ["etcd-node-1", "proxy-node-1"];
/// The pods of the API server that run again after a power failure.
const RESTARTING: [&str; 3] = ["exporter", "meshed", "probed"];

/// The status of each pod, by its name.
type Statuses = BTreeMap<String, Value>;

#[test]
fn status_is_that_of_the_api_server_after_each_kind_of_reboot() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    create_pods(&served);
    let all = [&STATIC_PODS[..], &RESTARTING].concat();
    let first = expect_same(&served, "before the reboots", |pods| {
        pods.len() == 8
            && pods.values().all(|status| is_ready(status) || status["phase"] == "Succeeded")
            && pods["finished"]["phase"] == "Succeeded"
    });

    served.kubectl(&["delete", "secret", "login"]);
    power_off(&mut served);
    served.node.change_address(NEW_ADDRESS.parse().unwrap()).unwrap();
    start(&mut served, &[Component::Containerd, Component::PodsApi]);
    expect_nothing_running(&served, "before the kubelet starts");
    start(&mut served, &[Component::Kubelet]);
    let second = expect_same(&served, "after a power failure, with a new address", |pods| {
        run_again(&all, &first, pods)
            && pods["exporter"]["podIP"] == NEW_ADDRESS
            && pods["interrupted"]["phase"] == "Failed"
            && pods["blocked"]["initContainerStatuses"][0]["state"]["waiting"]["reason"]
                == "CreateContainerConfigError"
    });

    power_off(&mut served);
    served.node.kill_component(Component::ApiServer);
    // Without any source, only the boot ID shows what has happened.
    start(&mut served, &[Component::PodsApi]);
    expect_nothing_running(&served, "in an outage, without a runtime");
    served.node.kill_component(Component::PodsApi);
    start(&mut served, &[Component::Containerd]);
    eventually("the runtime to drop its containers", TIMEOUT, || {
        let mut remove = served.command("crictl");
        remove.args(["rmp", "--all", "--force"]).output().unwrap().status.success().then_some(())
    });
    assert_eq!(succeed(served.command("crictl").args(["pods", "--quiet"])), "");
    start(&mut served, &[Component::PodsApi]);
    expect_nothing_running(&served, "in an outage, with an empty runtime");
    let mut logind = Logind::start(&served.node).unwrap();
    start(&mut served, &[Component::ApiServer, Component::Kubelet]);
    let third =
        expect_same(&served, "after a boot with an empty runtime", |pods| run_again(&all, &second, pods));

    logind.announce_shutdown().unwrap();
    expect_same(&served, "after a graceful shutdown", |pods| {
        pods.values().all(|status| status["phase"] == "Failed" || status["phase"] == "Succeeded")
    });
    served.node.stop_component(Component::PodsApi);
    power_off(&mut served);
    drop(logind);
    start(&mut served, &[Component::Containerd, Component::Kubelet, Component::PodsApi]);
    expect_same(&served, "after a graceful reboot", |pods| run_again(&STATIC_PODS, &third, pods));
}

fn create_pods(served: &ServedNode) {
    let container = |name: &str, mut fields: Value| {
        (fields["name"], fields["image"]) = (name.into(), TEST_IMAGE.into());
        fields
    };
    let pod = |name: &str, mut spec: Value, main: Value| {
        (spec["nodeName"], spec["containers"]) = (NODE_NAME.into(), json!([container("main", main)]));
        spec["terminationGracePeriodSeconds"] = 1.into();
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    };
    let (init, sidecar) = (
        container("init", json!({"command": ["true"]})),
        container("sidecar", json!({"restartPolicy": "Always"})),
    );
    let login =
        container("login", json!({"command": ["true"], "envFrom": [{"secretRef": {"name": "login"}}]}));
    let probe =
        json!({"readinessProbe": {"exec": {"command": ["true"]}, "periodSeconds": 2, "timeoutSeconds": 60}});
    let items = [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}}),
        pod("probed", json!({"restartPolicy": "OnFailure"}), probe),
        pod("exporter", json!({"hostNetwork": true}), json!({})),
        pod("meshed", json!({"initContainers": [init, sidecar]}), json!({})),
        pod("blocked", json!({"initContainers": [login]}), json!({})),
        pod("finished", json!({"restartPolicy": "Never"}), json!({"command": ["true"]})),
        pod("interrupted", json!({"restartPolicy": "Never"}), json!({})),
    ];
    served.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    for (name, spec) in [("etcd", json!({"hostNetwork": true})), ("proxy", json!({"initContainers": [init]}))]
    {
        served.write_manifest(&format!("{name}.json"), &pod(name, spec, json!({})).to_string());
    }
}

/// Cuts the power as soon as the server has saved its containers.
fn power_off(served: &mut ServedNode) {
    if served.node.pid(Component::PodsApi).is_some() {
        let (state, statuses) = (served.node.path("/var/lib/pods-api"), statuses(served.pods()));
        eventually("the server to save its pods", TIMEOUT, || {
            let saved = ["pods", "pods.journal"]
                .map(|name| std::fs::read(state.join(name)).unwrap_or_default())
                .concat();
            let mut ids = statuses.values().filter_map(|status| container_id(status).as_str());
            ids.all(|id| memchr::memmem::find(&saved, id.as_bytes()).is_some()).then_some(())
        });
    }
    served.node.power_off().unwrap();
}

fn start(served: &mut ServedNode, components: &[Component]) {
    components.iter().for_each(|component| served.node.start_component(*component).unwrap());
}

/// Checks the first answer of a new server.
#[track_caller]
fn expect_nothing_running(served: &ServedNode, stage: &str) {
    let pods = statuses(served.pods());
    assert!(RESTARTING.iter().all(|name| pods.contains_key(*name)), "{stage}: {:?}", pods.keys());
    for (name, status) in pods {
        assert!(
            !is_ready(&status) && !status.to_string().contains(r#""running":"#),
            "{stage}: {name} has {status}"
        );
    }
}

/// Waits until the API server has the expected statuses, and pods-api has the same. Returns them.
#[track_caller]
fn expect_same(served: &ServedNode, stage: &str, is_expected: impl Fn(&Statuses) -> bool) -> Statuses {
    let start = Instant::now();
    loop {
        let list: Value = serde_json::from_str(&served.kubectl(&["get", "pods", "--output=json"])).unwrap();
        let read = |pod: &Value| {
            NamedPod::decode(&encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap())
        };
        let (theirs, ours) =
            (statuses(list["items"].as_array().unwrap().iter().map(read)), statuses(served.pods()));
        let mut problems = Vec::new();
        for name in theirs.keys().chain(ours.keys().filter(|name| !theirs.contains_key(*name))) {
            let unexplained = differences("status", theirs.get(name), ours.get(name))
                .into_iter()
                .filter(|it| !is_explained(name, it));
            problems.extend(unexplained.map(|difference| format!("{name}: {difference}")));
        }
        if !is_expected(&theirs) {
            problems
                .extend(theirs.iter().map(|(name, status)| format!("{name} in the API server: {status}")));
        } else if problems.is_empty() {
            return theirs;
        }
        assert!(start.elapsed() < TIMEOUT, "{stage}:\n{}", problems.join("\n"));
        std::thread::sleep(POLL);
    }
}

fn is_explained(pod: &str, difference: &Difference) -> bool {
    let field = &difference.field;
    // A mirror has a generation, and keeps the condition of the last shutdown. The kubelet's static pod does
    // not.
    let is_of_mirror = STATIC_PODS.contains(&pod)
        && difference.ours.is_none()
        && (field.ends_with(".observedGeneration") || field.ends_with("[DisruptionTarget]"));
    // The kubelet does not see that a condition was false while the node was down.
    is_of_mirror || field.ends_with(".lastTransitionTime") || find_rule(difference).is_some()
}

fn statuses(pods: impl IntoIterator<Item = NamedPod>) -> Statuses {
    let named = |pod: NamedPod| {
        (pod.name.replace("default/", ""), pod.without_late_limit().to_json()["status"].take())
    };
    pods.into_iter().map(named).collect()
}

/// Whether these pods are ready, each with a new container.
fn run_again(names: &[&str], before: &Statuses, now: &Statuses) -> bool {
    names.iter().all(|name| {
        now.get(*name).is_some_and(|now| is_ready(now) && container_id(now) != container_id(&before[*name]))
    })
}

fn container_id(status: &Value) -> &Value {
    &status["containerStatuses"][0]["containerID"]
}

fn is_ready(status: &Value) -> bool {
    status["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|it| it["type"] == "Ready" && it["status"] == "True")
}
