//! pods-api and the agents start anew while the API server is stopped.

use std::time::Instant;

use pods_api_testnode::Component;

use super::agents::{Cluster, KUBECTL, MANAGER, PROMETHEUS, output, retry};
use super::objects::{self, Objects};
use crate::harness::succeed;

/// The forwarded watches of Prometheus and of the manager.
const FORWARDED_WATCHES: u64 = 5;

/// Stops the API server, and starts it again. `in_outage` runs after the restart of pods-api.
pub(super) fn run(cluster: &mut Cluster, in_outage: impl FnOnce(&Cluster)) {
    // After this, pods-api has the objects that the agents are compared with below.
    objects::compare(cluster, "before the outage");
    let before = objects::of_api_server(cluster);
    let manager = cluster.container(MANAGER.name);
    let (start, reads_before) = (Instant::now(), reads_of_manager(cluster));
    cluster.node.stop_component(Component::ApiServer);
    restart(cluster, &["pods-api"]);
    retry("pods-api to be ready", || cluster.fetch("http://127.0.0.1:9477/readyz"));

    let agents: Vec<_> =
        cluster.agents().filter(|agent| ![MANAGER.name, KUBECTL.name].contains(&agent.name)).collect();
    restart(cluster, &agents.iter().map(|agent| agent.name).collect::<Vec<_>>());
    in_outage(cluster);
    for agent in agents {
        let mut expected = without_changing_fields(objects::expected(cluster, agent, &before));
        if agent.name == PROMETHEUS.name {
            // It asks for all nodes and services, which only the API server has.
            expected.retain(|(resource, _), _| resource == "pods");
        }
        retry(&format!("the objects of {} in the outage", agent.name), || {
            objects::difference(&without_changing_fields(objects::of_agent(cluster, agent)?), &expected)
        });
    }
    expect_source_of_manager(cluster, "the cache");
    let write = ["/opt/kubectl", "create", "configmap", "lost"];
    let error = output(&mut cluster.exec(KUBECTL.name, &write)).expect_err("a write cannot succeed");
    assert!(error.contains("pods-api cannot forward"), "the error must say why: {error}");

    cluster.node.start_component(Component::ApiServer).unwrap();
    objects::change_and_compare(cluster, "after the outage");
    expect_source_of_manager(cluster, "the API server");
    assert_eq!(cluster.container(MANAGER.name), manager, "the manager has run through the outage");

    // client-go waits at least 0.8 s before it repeats a request, which can be a watch and a list.
    let reads = |cluster: &Cluster| cluster.requests(&PROMETHEUS, "forwarded") + reads_of_manager(cluster);
    let sent = reads(cluster) - reads_before;
    let seconds = start.elapsed().as_secs();
    assert!(sent <= FORWARDED_WATCHES * 3 * seconds, "{sent} requests in {seconds} s: an agent is in a loop");
    // The first change can have come with a list, before the watch was open.
    let has_open_watches = (0..3).any(|_| {
        let before = reads(cluster);
        objects::change_and_compare(cluster, "after the outage and another change");
        reads(cluster) == before
    });
    assert!(has_open_watches, "the agents send new requests for each change");
}

/// Waits until the last pod that the manager has got is from this source. Only the API server sends
/// `managedFields`.
fn expect_source_of_manager(cluster: &Cluster, expected: &str) {
    retry(&format!("the manager to get its pods from {expected}"), || {
        let (log, errors) = cluster.log(&MANAGER);
        let pod = log.lines().rfind(|line| line.starts_with("apply pods ")).unwrap_or_default();
        let source = if pod.contains("managedFields") { "the API server" } else { "the cache" };
        if source == expected {
            return Ok(());
        }
        let reads: Vec<_> =
            errors.lines().filter(|line| line.contains("/pods") || line.contains(".Pod")).collect();
        Err(format!("{}\n{}", reads[reads.len().saturating_sub(8)..].join("\n"), cluster.doctor()))
    });
}

/// Stops containers, and waits until the kubelet has started them again.
fn restart(cluster: &Cluster, names: &[&str]) {
    for name in names {
        succeed(&mut cluster.crictl(&["stop", "--timeout=60", &cluster.container(name)]));
    }
    for name in names {
        cluster.container(name);
    }
}

/// Counts the lists and watches of the manager. The metrics of pods-api also count the renewals of its lease.
fn reads_of_manager(cluster: &Cluster) -> u64 {
    let (_, log) = cluster.log(&MANAGER);
    log.lines().filter(|line| line.starts_with("request GET /api/v1/")).count() as u64
}

/// Removes the status of pods, which the restarts change. The kubelet can update its Node at any time.
fn without_changing_fields(mut objects: Objects) -> Objects {
    for (_, object) in objects.iter_mut().filter(|((resource, _), _)| resource != "namespaces") {
        object.as_object_mut().unwrap().remove("status");
        if let Some(metadata) = object.get_mut("metadata") {
            metadata.as_object_mut().unwrap().remove("resourceVersion");
        }
    }
    objects
}
