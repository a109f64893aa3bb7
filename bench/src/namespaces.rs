//! Whether the number of a cluster's namespaces changes what a pod's change costs, and what a client of the
//! stream of namespaces receives.
//!
//! Two servers run side by side, each with a simulated API server. Their nodes have the same pods, in the
//! same namespaces. Each server has one watch of pods and one of metadata. A third server shows how its costs
//! grow with ten times as many namespaces. Last, `cluster` compares the first sync with that of an informer.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_fake_apiserver::{FakeApiServer, TlsListener};
use pods_api_proto::podsapi::v1::MetadataEvent;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{WatchPodsEvent, WatchPodsRequest};
use pods_api_wire::{encode_pod, parse_json};
use pods_bench::measure::Usage;
use pods_bench::units::{Unit, count};
use prost::Message as _;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::cgroup::ServerCgroups;
use crate::cluster::first_sync_of_namespaces;
use crate::launch::{self, NODE_NAME, RunningServer};
use crate::load::watch_metadata;
use crate::report::{Experiment, Figures, PODS_API};
use crate::setup::ExperimentSetup;

const PODS: usize = 110;
/// The namespaces in which the node has pods. The small cluster has no others, apart from `kube-system`.
const LOCAL_NAMESPACES: usize = 20;
const MANY_NAMESPACES: usize = 5_000;
const MOST_NAMESPACES: usize = 50_000;
/// How often a pod is added, relabelled and deleted in a round.
const LIVES: usize = 200;
const ROUNDS: usize = 9;
const TIMEOUT: Duration = Duration::from_secs(60);

const CHANGE: &str = "CPU of a pod's change";
const RECEIVED: &str = "bytes that a client receives";

/// The rows of [`MeasuredNode::first_sync`].
const FIRST_SYNC: [(&str, Unit); 3] = [
    ("time until the first sync", Unit::Micros),
    ("CPU until the first sync", Unit::Micros),
    ("added memory", Unit::Bytes),
];

/// Options of `namespaces`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NamespaceOptions {
    /// Namespaces of the largest simulated cluster.
    #[arg(long, default_value_t = MOST_NAMESPACES)]
    most: usize,
    /// Namespaces at the real API server. With 0, none is started.
    #[arg(long, default_value_t = MANY_NAMESPACES)]
    real: usize,
    /// Rounds of each measurement [default: 9, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: Option<u16>,
}

/// A server with its cluster and its two clients.
struct MeasuredNode {
    namespaces: usize,
    /// The costs of the first list.
    first_sync: [f64; FIRST_SYNC.len()],
    pods: Streaming<WatchPodsEvent>,
    metadata: Streaming<MetadataEvent>,
    /// The size of the events of `metadata` that had an object.
    received_bytes: usize,
    server: RunningServer,
    api_server: FakeApiServer,
    _listener: TlsListener,
    _directory: TempDir,
}

/// Measures the simulated clusters in turn, and then the real one.
pub(crate) fn namespaces(options: &NamespaceOptions, setup: &ExperimentSetup) -> anyhow::Result<Experiment> {
    ensure!(options.most > MANY_NAMESPACES, "--most must exceed {MANY_NAMESPACES}");
    let rounds = options.rounds.map_or(if setup.is_quick { 1 } else { ROUNDS }, usize::from);
    let title = format!("A node with {PODS} pods in {LOCAL_NAMESPACES} namespaces, and a watch of metadata");
    let mut experiment = Experiment::new("namespaces", title);
    experiment.notes.push(
        "the bytes are those of the objects of the initial sync, and of a new label on each namespace"
            .to_owned(),
    );

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut figures = Figures::new("By the number of namespaces");
    measure_first_syncs(options.most, rounds, &runtime, &mut figures, setup)?;
    measure_changes(rounds, &runtime, &mut figures, setup)?;
    experiment.tables.push(figures);
    if options.real > 0 {
        experiment.tables.push(first_sync_of_namespaces(options.real, rounds, setup)?);
    }
    Ok(experiment)
}

fn measure_first_syncs(
    most: usize,
    rounds: usize,
    runtime: &Runtime,
    figures: &mut Figures,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    for round in 1..=rounds {
        setup.step(&format!("round {round} of {rounds}: first syncs"))?;
        let mut measure = |namespaces| {
            let node = MeasuredNode::start(namespaces, runtime, setup)?;
            for ((row, unit), value) in FIRST_SYNC.into_iter().zip(node.first_sync) {
                figures.add(row, &node.column(), unit, value);
            }
            anyhow::Ok(node.first_sync)
        };
        measure(LOCAL_NAMESPACES)?;
        let of_many = measure(MANY_NAMESPACES)?;
        let of_most = measure(most)?;
        for (index, (row, _)) in FIRST_SYNC.into_iter().enumerate() {
            figures.add(row, "most over many", Unit::Factor, of_most[index] / of_many[index]);
        }
    }
    Ok(())
}

fn measure_changes(
    rounds: usize,
    runtime: &Runtime,
    figures: &mut Figures,
    setup: &ExperimentSetup,
) -> anyhow::Result<()> {
    let mut few = MeasuredNode::start(LOCAL_NAMESPACES, runtime, setup)?;
    let mut many = MeasuredNode::start(MANY_NAMESPACES, runtime, setup)?;
    for round in 1..=rounds {
        setup.step(&format!("round {round} of {rounds}: changes"))?;
        let of_few = runtime.block_on(few.measure(round))?;
        let of_many = runtime.block_on(many.measure(round))?;
        for (index, (row, unit)) in [(CHANGE, Unit::Micros), (RECEIVED, Unit::Bytes)].into_iter().enumerate()
        {
            figures.add(row, &few.column(), unit, of_few[index]);
            figures.add(row, &many.column(), unit, of_many[index]);
            figures.add(row, "many over few", Unit::Factor, of_many[index] / of_few[index]);
        }
    }
    Ok(())
}

impl MeasuredNode {
    /// Starts a server, and waits until both clients have synced.
    fn start(namespaces: usize, runtime: &Runtime, setup: &ExperimentSetup) -> anyhow::Result<Self> {
        let api_server = FakeApiServer::new(|pod| {
            let pod = parse_json(pod.to_string().as_bytes()).expect("this is JSON");
            encode_pod(&pod).expect("this is a pod").to_vec()
        });
        api_server.change(|cluster| {
            cluster.set_node(NODE_NAME, &["10.0.0.7"]);
            cluster.add_namespace("kube-system");
            for number in 0..namespaces {
                cluster.add_namespace(&namespace(number));
            }
            for number in 0..PODS {
                cluster.put("pods", pod(&format!("lasting-{number}"), number, "a"));
            }
        });
        let listener = api_server.listen();

        let directory = tempfile::tempdir()?;
        let path = directory.path();
        let kubeconfig = json!({
            "clusters": [{"name": "c", "cluster": {"server": listener.url, "insecure-skip-tls-verify": true}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        std::fs::write(path.join("kubeconfig"), kubeconfig.to_string())?;
        let socket = path.join("pods.sock");
        let mut command = launch::pods_api_command(setup.pods_api()?, None, &socket, path);
        command.args(["--sources=apiserver", "--ebpf=off", "--outage-probes=off", "--state-dir=off"]);
        command.arg("--kubeconfig").arg(path.join("kubeconfig"));
        let mut server = RunningServer::spawn(PODS_API, command, socket.clone(), ServerCgroups::default())?;
        server.wait_for_pods(PODS)?;

        let resident_before = server.memory()?.resident;
        let cost_before = Usage::of(server.target.pid)?;
        let started = Instant::now();
        let (pods, metadata) = runtime.block_on(async {
            let channel = Endpoint::new(format!("unix://{}", socket.display()))?.connect().await?;
            let pods = PodsClient::new(channel).watch_pods(WatchPodsRequest::default()).await?.into_inner();
            anyhow::Ok((pods, watch_metadata(&socket).await?))
        })?;
        let mut node = Self {
            namespaces,
            first_sync: Default::default(),
            pods,
            metadata,
            received_bytes: 0,
            server,
            api_server,
            _listener: listener,
            _directory: directory,
        };
        runtime.block_on(node.sync())?;

        let micros = started.elapsed().as_secs_f64() * 1e6;
        let first_list = Usage::of(node.server.target.pid)?.since(&cost_before).micros_per(1);
        let added_bytes = node.server.memory()?.resident.saturating_sub(resident_before);
        node.first_sync = [micros, first_list, added_bytes as f64];
        Ok(node)
    }

    fn column(&self) -> String {
        format!("{} namespaces", count(self.namespaces as f64))
    }

    async fn sync(&mut self) -> anyhow::Result<()> {
        // The last event is the marker.
        for _ in 0..=PODS {
            self.next_pod().await?;
        }
        // The namespaces and the Node. After a slow list, they come later than `SYNCED`.
        for _ in 0..=LOCAL_NAMESPACES {
            self.next_object().await?;
        }
        Ok(())
    }

    /// Returns the CPU time of a pod's change in microseconds, and the bytes of metadata that a client gets for
    /// its initial sync and a new label on each namespace.
    async fn measure(&mut self, round: usize) -> anyhow::Result<[f64; 2]> {
        let before = Usage::of(self.server.target.pid)?;
        for number in 0..LIVES {
            let uid = format!("short-{round}-{number}");
            for label in ["a", "b"] {
                self.api_server.cluster().put("pods", pod(&uid, number, label));
                self.next_pod().await?;
            }
            self.api_server.cluster().delete("pods", &uid);
            self.next_pod().await?;
        }
        let micros = Usage::of(self.server.target.pid)?.since(&before).micros_per(3 * LIVES as u64);

        if round == 1 {
            self.label_all_namespaces().await?;
        }
        Ok([micros, self.received_bytes as f64])
    }

    /// The namespaces of the node's pods come last, so the server has seen all changes after their events.
    async fn label_all_namespaces(&mut self) -> anyhow::Result<()> {
        self.api_server.change(|cluster| {
            for name in (0..self.namespaces).rev().map(namespace) {
                let metadata = json!({"name": name, "uid": name, "labels": {"team": "red"}});
                cluster.put("namespaces", json!({"metadata": metadata}));
            }
        });
        for _ in 0..LOCAL_NAMESPACES {
            self.next_object().await?;
        }
        Ok(())
    }

    async fn next_pod(&mut self) -> anyhow::Result<()> {
        timeout(TIMEOUT, self.pods.message()).await??.context("the watch of pods has ended")?;
        Ok(())
    }

    /// Waits for an event with a namespace or the Node.
    async fn next_object(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let event = timeout_at(deadline, self.metadata.message()).await??;
            let event = event.context("the watch of metadata has ended")?;
            if event.object.is_some() {
                self.received_bytes += event.encoded_len();
                return Ok(());
            }
        }
    }
}

fn namespace(number: usize) -> String {
    format!("team-{number}")
}

/// A pod in one of the local namespaces.
fn pod(uid: &str, number: usize, label: &str) -> Value {
    let namespace = namespace(number % LOCAL_NAMESPACES);
    json!({
        "metadata": {"namespace": namespace, "name": uid, "uid": uid, "labels": {"version": label}},
        "spec": {"nodeName": NODE_NAME, "containers": [{"name": "app", "image": "app:1"}]},
    })
}
