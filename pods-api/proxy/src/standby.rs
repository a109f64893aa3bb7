//! The proxy of `pods-api standby`, which has no cache, and forwards every request.
//!
//! The standby follows no source. When a pod calls for the first time, the standby gets that pod from the API
//! server, and puts it into a store of its own. So the same code as in the server decides about views and
//! access rules.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use pods_api_core::access::{NoProcesses, Policy, Shares};
use pods_api_core::apiserver::{ApiServerError, Requests, encode};
use pods_api_core::pod::{
    ArcCell, ByteMeter, Now, PodStore, PodUid, Revision, SourceId, SourcePod, StoreConfig, StoreWriter,
    Update,
};
use pods_api_core::service::{OpenLists, RefusalLog, Service};
use pods_api_core::watch::Hub;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::plan::CacheState;
use super::{AgentProxy, VIEW_LABEL};
use pods_api_kubernetes::PodTimeline;
use pods_api_kubernetes::answer::KubernetesApi;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::tokens::ServiceAccountToken;

/// Beyond this number, the pods that have called first are evicted, and looked up again when they call.
pub(super) const MAX_CALLERS: usize = 1024;

/// Greater than each revision of a server, because these begin at the time in microseconds.
const MAX_REVISION: Revision = Revision(10_000_000_000_000_000);

const MAX_POD_BYTES: usize = 8 << 20;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// For how long a failed lookup is not repeated, at least.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The pods that have called. Locked during a lookup, so that all callers together cause one request at a
/// time.
pub(super) struct CallerPods {
    writer: StoreWriter<()>,
    /// The oldest is first.
    known: VecDeque<PodUid>,
    /// Each with the time of the next attempt.
    failures: HashMap<PodUid, (Instant, LookupError)>,
}

#[derive(Clone)]
enum LookupError {
    NotOnNode,
    /// With the delay that the API server has asked for.
    NoAnswer(String, Option<Duration>),
}

impl AgentProxy {
    /// Turns a new proxy into that of the standby, a second process that has no cache and forwards the
    /// requests of agents. Also returns the API that admits its callers, by the access rules of `policy` and
    /// the limits of `shares`.
    pub fn into_standby(self, policy: Policy, shares: Shares) -> (Arc<Self>, Arc<KubernetesApi>) {
        // The service finds a caller's pod in a store. This store has no sources and no watches: it gets each
        // pod when that pod first calls.
        let config = StoreConfig {
            required: Vec::new(),
            tombstones_kept_for: Duration::ZERO,
            ..StoreConfig::default()
        };
        let snapshots = Arc::new(ArcCell::default());
        let (hub, _) = Hub::new(snapshots.clone(), ByteMeter::default(), 0);
        let (store, writer, _) = PodStore::without_thread(&config, snapshots, ByteMeter::default(), ());
        let service = Arc::new(Service {
            store,
            hub,
            lists: OpenLists::new(ByteMeter::default(), &shares),
            policy,
            identify: Arc::new(NoProcesses),
            locate: Arc::new(NoProcesses),
            has_sandboxes: false,
            shares,
            refusals: RefusalLog::default(),
            watch_buffer: 1,
            reporter: OnceLock::new(),
        });

        // The API serves pods from the timeline, not from the store. The timeline stays empty, so no client
        // sees the stored pods. With its high revision, each resource version of a server is recognized as
        // one of pods-api.
        let (timeline, _) = PodTimeline::new(MAX_REVISION);
        let api = KubernetesApi::new(service, timeline);

        let callers = CallerPods { writer, known: VecDeque::new(), failures: HashMap::new() };
        self.cache.send_replace(CacheState::Missing);
        (Arc::new(Self { callers: Some(Mutex::new(callers)), ..self }), Arc::new(api))
    }

    /// In the standby, gets the pod of a verified token from the API server and puts it into the store,
    /// unless it is there. Does nothing in the server, whose store has all pods of the node.
    ///
    /// # Errors
    /// The pod is not on this node, or the API server does not answer. For a while, later calls get the same
    /// error without another lookup.
    pub(super) async fn find_caller(&self, token: &ServiceAccountToken<'_>) -> Result<(), KubernetesStatus> {
        let Some(callers) = &self.callers else { return Ok(()) };
        let mut callers = callers.lock().await;
        callers.failures.retain(|_, (retry_at, _)| Instant::now() < *retry_at);
        if let Some((_, error)) = callers.failures.get(&token.pod) {
            return Err(error.to_status(&token.pod));
        }
        if callers.known.contains(&token.pod) {
            return Ok(());
        }

        let result = match timeout(LOOKUP_TIMEOUT, self.look_up(token)).await {
            Ok(result) => result,
            Err(_) => Err(ApiServerError::Timeout(LOOKUP_TIMEOUT).into()),
        };
        match result {
            Ok(pod) => {
                callers.insert(pod);
                Ok(())
            }
            Err(error) => {
                let status = error.to_status(&token.pod);
                let retry_at = Instant::now() + error.retry_delay();
                callers.failures.insert(token.pod.clone(), (retry_at, error));
                Err(status)
            }
        }
    }

    /// Asks the API server's watch cache first, because it also answers while etcd is down. That cache can
    /// lack a new pod, so only a consistent read shows that a pod is not on this node.
    async fn look_up(&self, token: &ServiceAccountToken<'_>) -> Result<SourcePod, LookupError> {
        match self.get_pod(token, "&resourceVersion=0").await {
            Err(LookupError::NotOnNode) => self.get_pod(token, "").await,
            result => result,
        }
    }

    /// Gets the pod of a token from the API server, and checks that it has the token's UID and is on this
    /// node. `query` is empty, or more parameters of the URL, each with its `&`.
    ///
    /// Returns the pod with only the fields that decide what it may see: its identity, node and service
    /// account, and the label [`VIEW_LABEL`].
    async fn get_pod(&self, token: &ServiceAccountToken<'_>, query: &str) -> Result<SourcePod, LookupError> {
        let [namespace, name] = token.pod_name.each_ref().map(String::as_str);
        // This is a list, because a node gets 403 for the get of a foreign, a deleted and a very new pod alike.
        let target = format!(
            "/api/v1/namespaces/{}/pods?fieldSelector=spec.nodeName%3D{},metadata.name%3D{}{query}",
            encode(namespace),
            encode(self.node_name.as_str()),
            encode(name)
        );
        let identity = self.api_server.identity_on(&self.node_name);
        let requests = Requests::connect(&self.api_server.client).await?;
        let response = requests.read(&identity, &target, "list pods", MAX_POD_BYTES).await;
        let text = response.map_err(|error| LookupError::NoAnswer(error.to_string(), error.retry_after()))?;

        let list: Value = serde_json::from_slice(&text)?;
        let pod = &list["items"][0];
        let metadata = &pod["metadata"];
        let spec = &pod["spec"];
        if metadata["uid"] != token.pod.as_str() || spec["nodeName"] != self.node_name.as_str() {
            return Err(LookupError::NotOnNode);
        }

        let labels = match metadata["labels"][VIEW_LABEL].as_str() {
            Some(view) => json!({VIEW_LABEL: view}),
            None => json!({}),
        };
        let reduced = json!({
            "metadata": {"uid": metadata["uid"], "namespace": namespace, "name": name, "labels": labels},
            "spec": {"nodeName": spec["nodeName"], "serviceAccountName": spec["serviceAccountName"]},
        });
        let bytes = encode_pod(&parse_json(reduced.to_string().as_bytes())?)?;
        Ok(SourcePod::new(token.pod.clone(), namespace.into(), name.into(), &bytes))
    }
}

impl CallerPods {
    /// Adds a pod to the store, and evicts the oldest if there are too many.
    fn insert(&mut self, pod: SourcePod) {
        self.known.push_back(pod.uid.clone());
        let gone = self.known.drain(..self.known.len().saturating_sub(MAX_CALLERS)).collect();
        self.writer
            .apply([Update::Changes { source: SourceId::ApiServer, pods: vec![pod], gone }], Now::read());
    }
}

impl LookupError {
    /// For how long the lookup is not repeated.
    fn retry_delay(&self) -> Duration {
        match self {
            Self::NoAnswer(_, Some(requested)) => RETRY_DELAY.max(*requested),
            _ => RETRY_DELAY,
        }
    }

    /// The answer to a request with a token of this pod.
    fn to_status(&self, pod: &PodUid) -> KubernetesStatus {
        match self {
            Self::NotOnNode => KubernetesStatus::unauthorized(format!(
                "the token belongs to the pod with UID {pod}, which is not on this node; connect to pods-api on its own node"
            )),
            Self::NoAnswer(reason, _) => KubernetesStatus::too_many_requests(
                format!(
                    "the standby of pods-api cannot get the pod of this token from the API server: {reason}"
                ),
                RETRY_DELAY,
            ),
        }
    }
}

impl<E: std::error::Error> From<E> for LookupError {
    fn from(error: E) -> Self {
        Self::NoAnswer(error.to_string(), None)
    }
}
