//! Clients of the API server get the same pods from pods-api.

mod objects;

use std::process::Command;

use pods_api_testnode::{Component, NODE_NAME, Options, programs};
use serde_json::Value;

use super::PROXY;
use super::served::{ServedNode, TIMEOUT};
use crate::harness::{eventually, succeed};
use crate::kubernetes::informers::Informers;
use crate::support::kubernetes::client::{forward, get};

const SOCKET: &str = "/run/pods-api/kubernetes.sock";

const WEB: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}, annotations: {note: kept}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: server, image: localhost/test:1}]
";

/// The table of `kubectl get pods -A -o wide` without ages, which grow.
fn rows(table: &str) -> Vec<Vec<String>> {
    let cells = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let mut rows: Vec<_> = table.lines().map(cells).collect();
    rows.iter_mut().for_each(|row| drop(row.remove(5)));
    rows
}

/// The pod without the fields in which both APIs differ. The API server writes the times of probes that never
/// ran as null, and pods-api omits them. Clients treat an omitted field like null.
fn comparable(mut pod: Value) -> Value {
    let metadata = pod["metadata"].as_object_mut().unwrap();
    metadata.remove("resourceVersion");
    metadata.remove("managedFields");
    for condition in pod["status"]["conditions"].as_array_mut().unwrap() {
        condition.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    }
    pod.sort_all_objects();
    pod
}

/// Applies the rule `transition-times`: the kubelet can notice a change in a later second than pods-api does.
fn accept_earlier_transitions(ours: &mut Value, theirs: &Value) {
    const TIME: &str = "lastTransitionTime";
    let ours = ours["status"]["conditions"].as_array_mut().unwrap();
    for (ours, theirs) in ours.iter_mut().zip(theirs["status"]["conditions"].as_array().unwrap()) {
        if ours[TIME].as_str().is_some_and(|time| Some(time) < theirs[TIME].as_str()) {
            ours[TIME] = theirs[TIME].clone();
        }
    }
}

#[test]
fn clients_of_the_api_server_get_the_same_pods() {
    let Some(mut served) = ServedNode::start(Options::default()) else { return };
    let socket = served.node.path(SOCKET);
    let address = forward(socket.clone());
    let kubectl = |arguments: &[&str]| {
        let mut kubectl = Command::new(programs::directory().join("kubectl"));
        succeed(kubectl.env_remove("KUBECONFIG").arg(format!("--server=http://{address}")).args(arguments))
    };

    let Some(mut informers) = Informers::start(&socket, NODE_NAME) else { return };
    served.apply(WEB);
    served.write_manifest("proxy.yaml", PROXY);
    eventually("both APIs to show the same table of running pods", TIMEOUT, || {
        let wide = ["get", "pods", "-A", "-o", "wide"];
        let (theirs, ours) = (rows(&served.kubectl(&wide)), rows(&kubectl(&wide)));
        let running = theirs.iter().filter(|row| row[3] == "Running").count();
        (running == 2 && theirs == ours).then_some(())
    });
    eventually("both APIs to return the same pod", TIMEOUT, || {
        let theirs = served.kubectl(&["get", "pod", "web", "-o", "json"]);
        let ours = get(&socket, "/api/v1/namespaces/default/pods/web").json();
        let (theirs, mut ours) = (comparable(serde_json::from_str(&theirs).unwrap()), comparable(ours));
        accept_earlier_transitions(&mut ours, &theirs);
        if theirs != ours {
            eprintln!("theirs: {theirs}\nours:   {ours}");
        }
        (theirs == ours).then_some(())
    });

    // The kubelet stops the old pod while the new one exists already.
    let proxy = format!("proxy-{NODE_NAME}");
    let uid = |namespace: &str, name: &str| {
        let pod = get(&socket, &format!("/api/v1/namespaces/{namespace}/pods/{name}")).json();
        pod["metadata"]["uid"].as_str().map(str::to_owned)
    };
    let (web, old) = (uid("default", "web").unwrap(), uid("kube-system", &proxy).unwrap());
    informers.wait_for_pods(&[("web", &web), (&proxy, &old)]);
    served.write_manifest(
        "proxy.yaml",
        &PROXY.replacen("name: proxy,", "name: proxy, labels: {edited: 'yes'},", 1),
    );
    let new = eventually("pods-api to serve the edited pod", TIMEOUT, || {
        uid("kube-system", &proxy).filter(|uid| *uid != old)
    });
    informers.wait_for_pods(&[("web", &web), (&proxy, &new)]);

    // Pods that leave during a restart, with and without the API server.
    served.node.stop_component(Component::PodsApi);
    served.kubectl(&["delete", "pod", "web"]);
    served.node.start_component(Component::PodsApi).unwrap();
    informers.wait_for_pods(&[(&proxy, &new)]);
    informers.assert_no_loop(&served.metrics());
    served.node.stop_component(Component::ApiServer);
    assert!(kubectl(&["get", "pods", "-A"]).contains(&proxy));
    served.node.stop_component(Component::PodsApi);
    served.remove_manifest("proxy.yaml");
    served.node.start_component(Component::PodsApi).unwrap();
    informers.wait_for_pods(&[]);
    informers.assert_no_loop(&served.metrics());
}
