//! Measures what a cache of the node's pods costs an agent in Go: that of the client library at pods-api, and
//! an informer of client-go at the API server. Each measurement is a new process of the program in
//! `bench/caches`.

use pods_api_testnode::{Component, TestNode};
use pods_api_wire::testing::plausible_json;
use pods_bench::units::Unit;
use serde_json::json;

use super::go_client::{AT_API_SERVER, GoClient, output};
use crate::cgroup::ServerCgroups;
use crate::launch::RunningServer;
use crate::report::{Figures, PODS_API};
use crate::setup::ExperimentSetup;

const LIBRARY: &str = "Go library";
const INFORMER: &str = "informer";
const DIRECTORY: &str = "/run/pods-api/caches";
/// The fields of a log shipper that emits all annotations. The library adds those of the containers.
const MASK: &str =
    "metadata.labels,metadata.annotations,metadata.ownerReferences,metadata.creationTimestamp,spec.nodeName";
/// The pods that one kubectl changes. It limits its rate, so several run at a time.
const CHUNK: usize = 50;

/// Measures both caches in turn. Stops the kubelet, so nothing else can be measured on the node afterwards.
pub(super) fn caches(
    node: &mut TestNode,
    client: &GoClient,
    rounds: u16,
    setup: &ExperimentSetup,
) -> anyhow::Result<Figures> {
    let pods = client.pods;

    // Rejected pods have no containers and addresses, so the library would have little to decode and to
    // index.
    setup.step("giving each pod the status of one that runs")?;
    for component in [Component::PodsApi, Component::ControllerManager, Component::Kubelet] {
        node.stop_component(component);
    }
    report_running(node, pods)?;
    std::fs::create_dir_all(node.path(DIRECTORY))?;
    let socket = format!("{DIRECTORY}/pods-api.sock");
    let mut command = node.command(setup.pods_api()?)?;
    command.args(["serve", "--sources=apiserver", "--cri-socket=none", "--ebpf=off", "--socket", &socket]);
    command.arg(format!("--state-dir={DIRECTORY}/state"));
    let mut server = RunningServer::spawn(PODS_API, command, node.path(&socket), ServerCgroups::default())?;
    server.wait_for_pods(pods)?;

    let mut figures = Figures::new("Caches in Go");
    for round in 1..=rounds {
        setup.step(&format!("round {round} of {rounds}: caches in Go"))?;
        let library = client.library(node, &socket, MASK)?;
        let informer = client.informer(node, AT_API_SERVER)?;
        for (column, unit, ours, theirs) in [
            ("CPU of the agent's first sync", Unit::Micros, library.micros, informer.micros),
            ("heap", Unit::Bytes, library.heap_bytes, informer.heap_bytes),
        ] {
            figures.add(LIBRARY, column, unit, ours);
            figures.add(INFORMER, column, unit, theirs);
            figures.add(&format!("{LIBRARY} over {INFORMER}"), column, Unit::Factor, ours / theirs);
        }
        figures.add(LIBRARY, "allocations of a read by container ID", Unit::Count, library.allocations);
    }
    Ok(figures)
}

fn report_running(node: &TestNode, pods: usize) -> anyhow::Result<()> {
    let statuses = (0..pods as u64).map(|seed| plausible_json(seed, 1)).map(|pod| {
        let metadata = json!({"name": pod["metadata"]["name"]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": pod["status"]})
    });
    let statuses: Vec<_> = statuses.collect();
    let apply = |pods| {
        let file = tempfile::Builder::new().prefix("pods-bench-").tempfile()?;
        std::fs::write(&file, json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string())?;
        let mut kubectl = node.command("kubectl")?;
        kubectl.args(["apply", "--server-side", "--force-conflicts", "--subresource=status", "--filename"]);
        output(kubectl.arg(file.path()))?;
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let parts: Vec<_> = statuses.chunks(CHUNK).map(|part| scope.spawn(move || apply(part))).collect();
        for part in parts {
            part.join().expect("no thread panics")?;
        }
        Ok(())
    })
}
