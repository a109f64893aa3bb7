//! Every pod that exists is served, in both APIs, whatever the sources have reported before.

use std::collections::{BTreeMap, BTreeSet};

use pods_api_core::pod::SourceId::{ApiServer, Cri, Manifest, Upstream};
use pods_api_core::pod::status::testing::view;
use pods_api_core::pod::{SourceId, SourcePod, Update};
use pods_api_wire::PodView;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::node::{ModelNode, ModelPod};
use super::server::Server;

const START: i64 = 1_000;
/// Longer than every wait of the store, in seconds.
const LONG: i64 = 90;

fn set(source: SourceId, pods: &[&ModelPod]) -> Update {
    Update::Set { source, pods: pods.iter().map(|pod| pod.in_source(source)).collect() }
}

/// The pods in the container runtime, each with whether it runs.
fn runtime(pods: &[(&ModelPod, bool)]) -> Update {
    let pods = pods.iter().map(|(pod, is_ready)| pod.in_runtime(*is_ready)).collect();
    Update::LiveSet { pods, absent: view().live() }
}

#[track_caller]
fn assert_serves(server: &Server, pods: &[&ModelPod]) {
    let uids: BTreeSet<_> = pods.iter().map(|pod| pod.uid.clone()).collect();
    assert_eq!((server.grpc_pods(), server.kubernetes_pods()), (uids.clone(), uids));
}

#[test]
fn pod_returns_if_an_edit_is_taken_back_while_it_terminates() {
    let version = |version, since| ModelPod::of_manifest("etcd", version, since);
    let (first, edited, restored) =
        (version(0, START), version(2, START + LONG), version(0, START + LONG + 6));
    let mut server = Server::start(START);
    server.apply([set(Manifest, &[&first]), set(Upstream, &[&first]), Update::Connected(Upstream)]);
    server.apply([runtime(&[(&first, true)])]);
    server.wait(LONG);
    server.apply([set(Manifest, &[&edited]), set(Upstream, &[&edited])]);
    assert_eq!(server.grpc_pods(), ["etcd-v0 terminating".to_owned(), edited.uid.clone()].into());
    assert_eq!(server.kubernetes_pods(), [edited.uid].into());
    server.wait(6);
    server.apply([set(Manifest, &[&restored]), set(Upstream, &[&restored])]);
    assert_serves(&server, &[&restored]);
}

#[test]
fn older_pod_of_a_name_does_not_replace_the_newer_one() {
    let [old, new] = [1, 2].map(|since| ModelPod::of_api_server("web-0", since));
    let mut server = Server::start(START);
    server.apply([set(ApiServer, &[&new]), set(Upstream, &[&old])]);
    assert_eq!(server.kubernetes_pods(), [new.uid.clone()].into());
    server.apply([set(Upstream, &[&new])]);
    assert_serves(&server, &[&new]);
}

#[test]
fn pod_that_one_list_has_left_out_returns_with_the_next() {
    let pod = ModelPod::of_api_server("web", 1);
    for source in [ApiServer, Upstream] {
        let mut server = Server::start(START);
        server.apply([set(source, &[&pod]), Update::Connected(source), set(source, &[])]);
        assert_serves(&server, &[]);
        server.apply([set(source, &[&pod])]);
        assert_serves(&server, &[&pod]);
    }
}

#[test]
fn pod_that_the_kubelet_dropped_in_an_outage_returns_if_the_api_server_does_not_delete_it() {
    let pod = ModelPod::of_api_server("web", 1);
    let mut server = Server::start(START);
    server.apply([set(ApiServer, &[&pod]), set(Upstream, &[&pod]), Update::Connected(Upstream)]);
    server.apply([Update::Disconnected(ApiServer), set(Upstream, &[])]);
    // The watch continues, and has no event to send.
    server.apply([Update::Connected(ApiServer)]);
    server.wait(5);
    assert_serves(&server, &[&pod]);
}

#[test]
fn pod_that_only_a_disconnected_kubelet_has_leaves_when_the_api_server_is_back() {
    let pod = ModelPod::of_api_server("job", 1);
    let mut server = Server::start(START);
    server.apply([Update::Disconnected(ApiServer), set(Upstream, &[&pod]), Update::Disconnected(Upstream)]);
    server.wait(LONG);
    assert_serves(&server, &[&pod]);
    server.apply([set(ApiServer, &[]), Update::Connected(ApiServer)]);
    server.wait(5);
    assert_serves(&server, &[]);
}

#[test]
fn pod_stays_after_an_edit_in_which_the_kubelet_sees_no_difference() {
    let (pod, edited) =
        (ModelPod::of_manifest("etcd", 0, START), ModelPod::of_manifest("etcd", 1, START + LONG));
    for source in [ApiServer, Upstream] {
        let mut server = Server::start(START);
        server.apply([set(Manifest, &[&pod]), set(source, &[&pod]), Update::Connected(source)]);
        server.apply([runtime(&[(&pod, true)])]);
        server.wait(LONG);
        server.apply([set(Manifest, &[&edited])]);
        server.wait(LONG);
        assert_serves(&server, &[&pod]);
    }
}

#[test]
fn listed_pod_counts_again_when_the_one_that_replaced_it_leaves() {
    let [first, second] = [0, 2].map(|version| ModelPod::of_manifest("etcd", version, START));
    let mut server = Server::start(START);
    // A late event of the first pod keeps it in the list.
    server.apply([set(Upstream, &[&first]), set(Upstream, &[&first, &second]), set(Upstream, &[&first])]);
    assert_serves(&server, &[&first]);
}

#[test]
fn static_pod_that_was_saved_as_terminating_returns_if_it_continues_to_run() {
    let pod = ModelPod::of_manifest("etcd", 0, START);
    let mut server = Server::start(START);
    server.apply([set(Upstream, &[&pod]), runtime(&[(&pod, true)]), set(Upstream, &[])]);
    let saved = server.saved_pods();
    let mut server = Server::start(START);
    server.apply([Update::Terminating(saved), set(Upstream, &[&pod]), runtime(&[(&pod, true)])]);
    assert_eq!(server.grpc_pods(), ["etcd-v0 terminating".to_owned()].into());
    server.wait(LONG);
    assert_serves(&server, &[&pod]);
}

/// Something that happens to the node, a source or the server.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Creates or replaces a pod of the API server, or deletes it.
    ApiPod {
        name: u8,
        exists: bool,
    },
    /// Writes a version of a manifest, or removes it.
    Manifest {
        name: u8,
        version: Option<u8>,
    },
    KubeletReads,
    KubeletStops,
    KubeletStarts,
    KubeletCollectsGarbage,
    /// The kubelet does all that it has to do, and all connected sources report it.
    CatchUp,
    /// A source connects if necessary, and reports the node as it was some steps ago. Without `is_list`, it
    /// sends only the differences to its last report, like a watch that continues.
    Report {
        source: SourceId,
        age: usize,
        is_list: bool,
    },
    /// A kubelet that has just started lists no pods.
    KubeletListsNothing,
    Disconnect(SourceId),
    /// The server restarts, and serves its saved pods or waits for the API server.
    Restart {
        uses_saved_pods: bool,
    },
    Wait(i64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let source = prop::sample::select(SourceId::ALL.to_vec());
    let step = prop_oneof![
        3 => (0..2u8, any::<bool>()).prop_map(|(name, exists)| Step::ApiPod { name, exists }),
        4 => (0..2u8, prop::option::weighted(0.8, 0..3u8))
            .prop_map(|(name, version)| Step::Manifest { name, version }),
        6 => prop::sample::select(vec![
            Step::KubeletReads,
            Step::KubeletStops,
            Step::KubeletStarts,
            Step::KubeletCollectsGarbage,
        ]),
        3 => Just(Step::CatchUp),
        10 => (source, prop_oneof![Just(0), 0..12usize], any::<bool>())
            .prop_map(|(source, age, is_list)| Step::Report { source, age, is_list }),
        1 => Just(Step::KubeletListsNothing),
        2 => prop::sample::select(vec![ApiServer, Upstream]).prop_map(Step::Disconnect),
        1 => any::<bool>().prop_map(|uses_saved_pods| Step::Restart { uses_saved_pods }),
        2 => prop::sample::select(vec![1, 6, 30, LONG]).prop_map(Step::Wait),
    ];
    prop::collection::vec(step, 1..50)
}

/// The sources of a server.
fn sources() -> impl Strategy<Value = Vec<SourceId>> {
    prop::sample::select(vec![
        SourceId::ALL.to_vec(),
        // A kubelet without the Pods API.
        vec![ApiServer, Manifest, Cri],
        // Manifests that the server cannot read.
        vec![ApiServer, Upstream, Cri],
        vec![ApiServer, Cri],
        vec![ApiServer, Upstream, Manifest],
        vec![Upstream, Manifest, Cri],
        vec![Upstream],
    ])
}

/// A node, and a server that follows it.
struct Simulation {
    sources: Vec<SourceId>,
    node: ModelNode,
    /// The node after each step.
    history: Vec<ModelNode>,
    now: i64,
    server: Server,
    /// The pods that each source has sent to this server.
    sent: BTreeMap<SourceId, Vec<SourcePod>>,
    connected: BTreeSet<SourceId>,
}

impl Simulation {
    fn new(sources: Vec<SourceId>) -> Self {
        Self {
            sources,
            node: ModelNode::default(),
            history: vec![ModelNode::default()],
            now: START,
            server: Server::start(START),
            sent: BTreeMap::new(),
            connected: BTreeSet::new(),
        }
    }

    fn run(&mut self, step: Step) {
        self.wait(1);
        match step {
            Step::ApiPod { name, exists } => {
                let pod = ModelPod::of_api_server(&format!("web{name}"), self.now);
                self.node.api_pods.remove(&pod.name);
                self.node.api_pods.extend(exists.then(|| (pod.name.clone(), pod)));
            }
            Step::Manifest { name, version } => {
                let name = format!("etcd{name}");
                let pod = version.map(|version| ModelPod::of_manifest(&name, version, self.now));
                if self.node.manifests.get(&name).and_then(|old| old.version) != version {
                    self.node.manifests.remove(&name);
                    self.node.manifests.extend(pod.map(|pod| (name, pod)));
                }
            }
            Step::KubeletReads => self.node.read_sources(self.now),
            Step::KubeletStops => self.node.stop_pods(),
            Step::KubeletStarts => self.node.start_pods(),
            Step::KubeletCollectsGarbage => self.node.collect_garbage(),
            Step::CatchUp => {
                self.node.read_sources(self.now);
                self.node.stop_pods();
                self.node.start_pods();
                self.connected
                    .clone()
                    .into_iter()
                    .for_each(|source| self.report(source, &self.node.clone(), false));
            }
            Step::Report { source, age, is_list } => {
                // Only the two servers can answer with an old state.
                let age = if matches!(source, ApiServer | Upstream) { age } else { 0 };
                let node = self.history[self.history.len().saturating_sub(age + 1)].clone();
                self.report(source, &node, is_list);
            }
            Step::KubeletListsNothing => self.report(Upstream, &ModelNode::default(), true),
            Step::Disconnect(source) => {
                if self.connected.remove(&source) {
                    self.server.apply([Update::Disconnected(source)]);
                }
            }
            Step::Restart { uses_saved_pods } => self.restart(uses_saved_pods),
            Step::Wait(seconds) => self.wait(seconds),
        }
        self.history.push(self.node.clone());
    }

    fn wait(&mut self, seconds: i64) {
        self.now += seconds;
        self.server.wait(seconds);
    }

    fn report(&mut self, source: SourceId, node: &ModelNode, is_list: bool) {
        if !self.sources.contains(&source) {
            return;
        }
        let is_new = self.connected.insert(source);
        if source == Cri {
            let pods: Vec<_> = node.sandboxes.values().map(|(pod, is_ready)| (pod, *is_ready)).collect();
            return self.server.apply([runtime(&pods)]);
        }
        let mut pods = node.pods_in(source);
        let sent = self.sent.insert(source, pods.clone());
        self.server.apply([match sent.filter(|_| !(is_list || (is_new && source == Upstream))) {
            None => Update::Set { source, pods },
            Some(sent) => {
                let gone = sent.iter().map(|pod| pod.uid.clone());
                let gone = gone.filter(|uid| pods.iter().all(|pod| pod.uid != *uid)).collect();
                pods.retain(|pod| !sent.contains(pod));
                Update::Changes { source, pods, gone }
            }
        }]);
        if is_new && source != Manifest {
            self.server.apply([Update::Connected(source)]);
        }
    }

    fn restart(&mut self, uses_saved_pods: bool) {
        let saved = if self.sources.contains(&ApiServer) { self.server.saved_pods() } else { Vec::new() };
        (self.server, self.sent, self.connected) =
            (Server::start(self.now), BTreeMap::new(), BTreeSet::new());
        // The new server reads the manifests anew.
        self.node.manifests.values_mut().for_each(|pod| pod.since = self.now);
        if self.sources.contains(&Cri) {
            let is_terminating =
                |pod: &&SourcePod| PodView::parse(&pod.pod).unwrap().deletion_timestamp.is_some();
            self.server.apply([Update::Terminating(saved.iter().filter(is_terminating).cloned().collect())]);
        }
        if uses_saved_pods && self.sources.contains(&ApiServer) {
            self.server.apply([Update::Saved { pods: saved }, Update::Disconnected(ApiServer)]);
        }
    }
}

#[test]
fn both_apis_serve_the_pods_of_the_sources_once_these_agree() {
    check_cases(ProptestConfig::default().cases / 2);
}

#[test]
fn both_apis_serve_the_pods_of_the_sources_with_more_seeds() {
    check_cases(ProptestConfig::default().cases * 4);
}

/// [`Server`] also compares the two APIs after each update.
fn check_cases(cases: u32) {
    let config = ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        cases,
        ..ProptestConfig::default()
    };
    let orders = sources().prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle()));
    proptest!(config, |((sources, last_reports) in orders, steps in steps())| {
        let mut simulation = Simulation::new(sources);
        let kubelet = [Step::KubeletReads, Step::KubeletStops, Step::KubeletStarts];
        let reports = last_reports.into_iter().map(|source| Step::Report { source, age: 0, is_list: false });
        for step in steps.into_iter().chain(kubelet).chain(reports).chain([Step::Wait(LONG)]) {
            simulation.run(step);
        }
        assert_serves(&simulation.server, &simulation.node.wanted().collect::<Vec<_>>());
    });
}
