//! Measures how soon a handler of the Go library has a new pod with its namespace, and how many reads of
//! namespaces new pods cause, at a real API server. The program in `bench/caches/namespaces` creates the pods
//! and runs the handler.
//!
//! Only the API server and etcd of the node run.

use std::path::PathBuf;
use std::time::Duration;

use pods_api_testnode::{NODE_NAME, TestNode};
use pods_bench::measure::{Latency, LatencySummary};
use pods_bench::units::Unit;

use super::go_client::{AT_API_SERVER, build, output};
use super::metrics;
use super::namespace_sync::{SOCKET, start_control_plane, start_server};
use crate::report::{Experiment, Figures};
use crate::setup::ExperimentSetup;

/// The number of pods that are created at once.
const BURST_PODS: u16 = 200;

/// Options of `new-pods`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NewPodOptions {
    /// Pods that are created one after the other [default: 100, with --quick 20].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pods: Option<u16>,
    /// Repetitions, each with new namespaces [default: 5, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
}

/// The program that creates pods on a node.
struct PodCreator<'a> {
    node: &'a TestNode,
    program: PathBuf,
}

/// The times from the start of the request that creates a pod.
#[derive(serde::Deserialize)]
struct PodTimes {
    /// Until the API server has answered it.
    created_nanos: u64,
    /// Until the handler has had the pod with its namespace.
    handled_nanos: u64,
}

/// Starts a node, measures, and removes the node.
pub(crate) fn new_pods(options: &NewPodOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    let (pods, rounds) = if setup.is_quick { (20, 1) } else { (100, 5) };
    let pods = options.pods.unwrap_or(pods);
    let rounds = options.rounds.unwrap_or(rounds);

    let program = build("caches/namespaces", setup)?;
    let node = start_control_plane(setup)?;
    let _server = start_server(&node, AT_API_SERVER[1], setup)?;
    let creator = PodCreator { node: &node, program };

    let mut times = Figures::new("From the start of the request that creates a pod");
    let mut reads = Figures::new("At the API server");
    for round in 1..=rounds {
        let single = format!("single-{round}");
        let burst = format!("burst-{round}");
        creator.create_namespace(&single)?;
        creator.create_namespace(&burst)?;

        setup.step(&format!("round {round} of {rounds}: {pods} pods, one after the other"))?;
        let measured = creator.create_pods(&single, pods, false)?;
        times.add_latency("one pod, until the answer", &summary(&measured, |pod| pod.created_nanos));
        times.add_latency("one pod, until the handler", &summary(&measured, |pod| pod.handled_nanos));

        // The server follows the namespaces by now, so its first list does not count.
        setup.step(&format!("round {round} of {rounds}: {BURST_PODS} pods at once"))?;
        let before = metrics::requests(&node, &["namespaces"])?;
        let measured = creator.create_pods(&burst, BURST_PODS, true)?;
        let requests = metrics::requests(&node, &["namespaces"])? - before;
        let row = format!("{BURST_PODS} pods at once");
        reads.add(&row, "reads of namespaces", Unit::Count, requests);
        times.add_latency(&format!("{row}, until the answer"), &summary(&measured, |pod| pod.created_nanos));
        times.add_latency(&format!("{row}, until the handler"), &summary(&measured, |pod| pod.handled_nanos));
    }

    let title = "New pods and their namespaces, at a real API server";
    let mut experiment = Experiment::new("new-pods", title.to_owned());
    experiment.tables = vec![times, reads];
    Ok(experiment)
}

impl PodCreator<'_> {
    /// Also creates the default service account, because the controllers do not run.
    fn create_namespace(&self, name: &str) -> anyhow::Result<()> {
        self.node.kubectl(&["create", "namespace", name])?;
        self.node.kubectl(&["create", "serviceaccount", "default", "--namespace", name])?;
        Ok(())
    }

    fn create_pods(&self, namespace: &str, count: u16, is_at_once: bool) -> anyhow::Result<Vec<PodTimes>> {
        let mut command = self.node.command(&self.program)?;
        command.args(AT_API_SERVER).args(["--socket", SOCKET, "--node", NODE_NAME, "--namespace", namespace]);
        command.args([format!("--pods={count}"), format!("--at-once={is_at_once}")]);
        Ok(serde_json::from_slice(&output(&mut command)?)?)
    }
}

fn summary(pods: &[PodTimes], nanos: fn(&PodTimes) -> u64) -> LatencySummary {
    let mut latency = Latency::new();
    for pod in pods {
        latency.record(Duration::from_nanos(nanos(pod)));
    }
    latency.summary()
}
