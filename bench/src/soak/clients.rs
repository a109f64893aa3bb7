//! The clients of a soak. Each keeps the pods that its watch has shown, and opens a new watch after any
//! error.
//!
//! Also during faults, no client may see a revision or a status go back, or lose a pod that is never deleted.

mod grpc;
mod informer;
mod metadata;
mod tracer;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pods_api_core::pod::testing::StatusHistory;
use pods_api_testnode::TestNode;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use super::churn::{AgentTokens, LASTING};
use super::pods::{PodState, PodStates, first_difference};
use super::server::{SoakServer, TLS_ADDRESS};
use crate::load::TlsEndpoint;
use grpc::GrpcWatch;
use informer::Informer;
pub(super) use informer::is_from_cache;
pub(super) use metadata::ExpectedMetadata;
use metadata::MetadataClient;
use tracer::Tracer;

const RETRY: Duration = Duration::from_millis(200);
/// How long a slow client takes for each event.
const SLOWNESS: Duration = Duration::from_millis(500);
/// The kind of client whose statuses come from the API server, and are not checked.
const FORWARDED: &str = "forwarded watch";

/// All clients. They end with the runtime.
pub(super) struct Clients {
    watchers: Vec<Arc<Client>>,
    of_metadata: Vec<Arc<MetadataClient>>,
    tracer: Tracer,
    shared: Arc<SharedRecord>,
}

#[derive(Default)]
struct SharedRecord {
    /// Set by the main thread. Slow clients catch up for each quiet moment.
    may_be_slow: AtomicBool,
    events: AtomicU64,
    /// The clients add to it, and the main thread reads it at the end.
    findings: Mutex<BTreeSet<String>>,
}

struct Client {
    name: String,
    is_slow: bool,
    shared: Arc<SharedRecord>,
    /// The client's task writes it, and the main thread reads it.
    view: Mutex<ClientView>,
}

#[derive(Default)]
struct ClientView {
    pods: PodStates,
    /// The newest revision that the client has seen.
    revision: u64,
    /// The statuses are then those of the API server, which can go back.
    is_from_standby: bool,
    /// Why the client does not follow the server now.
    problem: Option<String>,
    /// The pods that have left after they had a container, since the client last got all pods.
    ended: HashSet<String>,
    /// The statuses of each pod since then. A server that is killed can lose the last ones.
    histories: HashMap<String, StatusHistory>,
}

/// How a client follows the pods.
enum Protocol {
    Grpc(GrpcWatch),
    Kubernetes(Informer),
}

impl Clients {
    /// Starts a fast and a slow client of each kind, and the tracer.
    pub(super) fn start(
        node: &TestNode,
        runtime: &Runtime,
        server: &SoakServer,
        tokens: AgentTokens,
    ) -> anyhow::Result<Self> {
        let shared = Arc::<SharedRecord>::default();
        let mut clients = Vec::new();
        let mut of_metadata = Vec::new();
        let socket = node.path("/run/pods-api/pods-api.sock");
        let grpc = |configure: fn(_) -> _| Protocol::Grpc(GrpcWatch::new(socket.clone(), configure));
        let endpoint = Box::new(TlsEndpoint::new(TLS_ADDRESS.parse()?, server.authority())?);
        let [agent, forwarded, reader] = [tokens.writer, tokens.forwarded, tokens.reader]
            .map(|token| Informer::Agent(endpoint.clone(), token));
        for (speed, is_slow) in [("fast", false), ("slow", true)] {
            for (kind, protocol) in [
                ("gRPC watch", grpc(|watch| watch.resume(false))),
                ("gRPC watch that resumes", grpc(|watch| watch)),
                ("gRPC watch that coalesces", grpc(|watch| watch.resume(false).coalesce(true))),
                (
                    "informer",
                    Protocol::Kubernetes(Informer::OnSocket(node.path("/run/pods-api/kubernetes.sock"))),
                ),
                ("moved agent", Protocol::Kubernetes(agent.clone())),
                ("read-only agent", Protocol::Kubernetes(reader.clone())),
                (FORWARDED, Protocol::Kubernetes(forwarded.clone())),
            ] {
                let view = Mutex::new(ClientView {
                    problem: Some("it has not started".into()),
                    ..ClientView::default()
                });
                let name = format!("the {speed} {kind}");
                let client = Arc::new(Client { name, is_slow, shared: shared.clone(), view });
                clients.push(client.clone());
                runtime.spawn(async move { client.run(protocol).await });
            }

            let name = format!("the {speed} watch of metadata");
            let client = Arc::new(MetadataClient::new(name, is_slow, shared.clone()));
            of_metadata.push(client.clone());
            let socket = socket.clone();
            runtime.spawn(async move { client.run(socket).await });
        }
        Ok(Self { watchers: clients, of_metadata, tracer: Tracer::start(runtime, socket), shared })
    }

    pub(super) fn set_slow(&self, may_be_slow: bool) {
        self.shared.may_be_slow.store(may_be_slow, Ordering::Relaxed);
    }

    /// Describes the first client that has other pods than these, or no watch.
    pub(super) fn difference(&self, expected: &PodStates) -> Option<String> {
        let of_watcher = self.watchers.iter().find_map(|client| {
            let view = lock(&client.view);
            let problem = view.problem.as_ref().map(|problem| format!("has no watch: {problem}"));
            let problem = problem.or_else(|| first_difference(expected, &view.pods))?;
            Some(format!("{} {problem}", client.name))
        });
        of_watcher.or_else(|| self.tracer.check(expected).err().map(|error| format!("the tracer: {error:#}")))
    }

    /// Describes the first client that has another namespace or Node than the API server.
    pub(super) fn metadata_difference(&self, expected: &ExpectedMetadata) -> Option<String> {
        self.of_metadata.iter().find_map(|client| client.difference(expected))
    }

    /// Describes the first client that lacks a pod or its labels. Statuses and deletions can also differ
    /// because the kubelet is late.
    pub(super) fn outdated(&self, expected: &PodStates) -> Option<String> {
        self.watchers.iter().find_map(|client| {
            let view = lock(&client.view);
            let is_outdated =
                |pod: &&PodState| view.pods.get(&pod.uid).is_none_or(|own| own.labels() != pod.labels());
            let pod = expected.values().filter(|pod| !pod.is_static).find(is_outdated)?;
            Some(format!("{} lacks the pod {} or its labels", client.name, pod.name))
        })
    }

    pub(super) fn events(&self) -> u64 {
        self.shared.events.load(Ordering::Relaxed)
    }

    pub(super) fn findings(&self) -> Vec<String> {
        lock(&self.shared.findings).iter().cloned().collect()
    }
}

impl Client {
    async fn run(&self, mut protocol: Protocol) {
        loop {
            let Err(error) = match &mut protocol {
                Protocol::Grpc(watch) => watch.follow(self).await,
                Protocol::Kubernetes(informer) => informer.follow(self).await,
            };
            lock(&self.view).problem = Some(format!("{error:#}"));
            sleep(RETRY).await;
        }
    }

    async fn work(&self) {
        self.shared.work(self.is_slow).await;
    }

    /// Replaces all pods.
    fn set_pods(&self, pods: PodStates) {
        let mut view = lock(&self.view);
        for lost in view.pods.values().filter(|pod| !pods.contains_key(&pod.uid)) {
            self.check_deletion(lost);
        }
        *view = ClientView {
            revision: view.revision,
            is_from_standby: view.is_from_standby,
            ..ClientView::default()
        };
        for pod in pods.values() {
            self.check_status(&mut view, pod);
        }
        view.pods = pods;
    }

    /// Continues with the pods that the client has.
    fn resume(&self) {
        lock(&self.view).problem = None;
    }

    /// Adds or changes a pod. Returns whether it had ended before.
    fn put(&self, pod: PodState) -> bool {
        let mut view = lock(&self.view);
        let had_ended = view.ended.contains(&pod.uid);
        self.check_status(&mut view, &pod);
        view.pods.insert(pod.uid.clone(), pod);
        had_ended
    }

    fn remove(&self, uid: &str) {
        let mut view = lock(&self.view);
        let Some(pod) = view.pods.remove(uid) else { return };
        view.histories.remove(uid);
        self.check_deletion(&pod);
        if pod.has_container() && !pod.is_static {
            view.ended.insert(pod.uid);
        }
    }

    fn check_status(&self, view: &mut ClientView, pod: &PodState) {
        let history = view.histories.entry(pod.uid.clone()).or_default();
        let checked = pod
            .status
            .as_ref()
            .map_or_else(|| Err("it is unreadable".to_owned()), |it| history.add(it, false));
        if let Some(problem) =
            checked.err().filter(|_| !view.is_from_standby && !self.name.ends_with(FORWARDED))
        {
            self.report(&format!("got a wrong status of the pod {} ({}): {problem}", pod.name, pod.uid));
        }
    }

    fn check_deletion(&self, pod: &PodState) {
        if LASTING.contains(&&*pod.name) {
            self.report(&format!("lost the pod {}, which was never deleted", pod.name));
        }
    }

    fn see_revision(&self, revision: u64) {
        let before = std::mem::replace(&mut lock(&self.view).revision, revision);
        if revision < before {
            self.report(&format!("got the revision {revision} after {before}"));
        }
    }

    fn report(&self, finding: &str) {
        self.shared.report(&self.name, finding);
    }
}

impl SharedRecord {
    /// Counts an event, and takes a client's time for it.
    async fn work(&self, is_slow: bool) {
        self.events.fetch_add(1, Ordering::Relaxed);
        if is_slow && self.may_be_slow.load(Ordering::Relaxed) {
            sleep(SLOWNESS).await;
        }
    }

    fn report(&self, client: &str, finding: &str) {
        lock(&self.findings).insert(format!("{:.0}: {client} {finding}", jiff::Timestamp::now()));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
