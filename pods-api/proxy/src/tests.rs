//! The proxy on a paused clock, against an API server in memory.

mod connections;
mod freshness;
mod modes;
mod permissions;
mod simulation;
mod standby;

use std::time::{Duration, SystemTime};

use axum::body::{Body, BodyDataStream};
use futures_util::StreamExt as _;
use http::{Request, Response, StatusCode};
use pods_api_core::access::{NoProcesses, Peer, Policy, RateConfig, ResourceLimits, Shares};
use pods_api_core::apiserver::connector::AnonymousConnector;
use pods_api_core::apiserver::testing::{SECOND, client, connect_with, connector, encoded, fake_api_server};
use pods_api_core::pod::{
    ArcCell, ByteMeter, Now, PodFeed, PodStore, Revision, SourceId, SourcePod, StoreConfig, StoreWriter,
    Update,
};
use pods_api_core::service::{OpenLists, RefusalLog, Service};
use pods_api_core::sizing::memory::ListLimit;
use pods_api_core::watch::Hub;
use pods_api_fake_apiserver::{FakeApiServer, NODE, TARGET_HEADER};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use pods_api_kubernetes::timeline::{PodTimeline, Recorder};
use pods_api_kubernetes::tokens::ServiceAccountToken;
use pods_api_kubernetes::tokens::testing::TokenIssuer;

const FIRST_REVISION: Revision = Revision(1_800_000_000_000_000);
const READER: [&str; 5] = ["get pods", "list pods", "watch pods", "list namespaces", "watch namespaces"];
const LIST: &str = "/api/v1/pods";
const POD: &str = "/api/v1/namespaces/shop/pods/web";
/// A watch without initial events.
const WATCH: &str = "/api/v1/pods?watch=1&labelSelector=none";

/// A node whose agents have the view `node` and one service account. `web` and `old` are plain, `pinned` has
/// the annotation for the cache, and `ruled` is under an access rule.
struct Node {
    server: FakeApiServer,
    access: Arc<MemoryAccess>,
    facts: watch::Sender<ClusterFacts>,
    api: Arc<KubernetesApi>,
    writer: StoreWriter<Recorder>,
    proxy: Arc<AgentProxy>,
    /// The token with which the test sends requests.
    token: String,
    state: TempDir,
    background: JoinSet<()>,
}

struct MemoryAccess {
    server: FakeApiServer,
    connector: std::sync::Mutex<AnonymousConnector>,
}

/// A response, which keeps the client's connection open.
struct Reply {
    code: u16,
    /// What the API server was asked, if it has answered.
    forwarded: Option<String>,
    retry_after: Option<Duration>,
    stays_open: bool,
    body: BodyDataStream,
    connection: Option<Box<dyn AgentSession>>,
}

impl Node {
    /// The account has these permissions, besides those of a [`READER`].
    fn start(permissions: &[&'static str]) -> Self {
        let (server, facts, state) = (fake_api_server(), watch::Sender::default(), TempDir::new().unwrap());
        server.cluster().permissions = [&READER, permissions].concat();
        let (access, (api, mut writer)) = (MemoryAccess::new(&server), cache(FIRST_REVISION));
        let pods = ["web", "old", "pinned", "ruled"].map(|name| pod(name, &[])).into();
        writer.apply([Update::Set { source: SourceId::ApiServer, pods }], Now::read());
        let proxy = Arc::new(proxy(&access, &facts, &state));
        let background = start_background(&proxy, &api);
        Self { server, access, facts, api, writer, proxy, token: token_of("web"), state, background }
    }

    async fn restart(&mut self) {
        self.proxy.finish_saving().await;
        self.background.shutdown().await;
        self.proxy = proxy(&self.access, &self.facts, &self.state).into();
        self.background = start_background(&self.proxy, &self.api);
    }

    async fn get(&self, target: &str) -> Reply {
        self.send("GET", target).await
    }

    async fn send(&self, method: &str, target: &str) -> Reply {
        self.send_on(self.proxy.clone().open(Identified::default()), method, target).await
    }

    async fn send_on(&self, connection: Box<dyn AgentSession>, method: &str, target: &str) -> Reply {
        send(connection, &self.api, &self.token, method, target).await.expect("the pod is an agent")
    }

    /// Says who answers a read: `cache`, `API server`, or else the status.
    async fn source(&self, target: &str) -> String {
        let reply = self.get(target).await;
        match reply.code {
            200 | 404 if reply.forwarded.is_some() => "API server".to_owned(),
            200 => "cache".to_owned(),
            code => code.to_string(),
        }
    }

    /// Lists, and watches from the version of the list, as an informer does.
    async fn list_and_watch(&self, list: &str, watch: &str) -> Reply {
        let list = self.get(list).await.json().await;
        let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_else(|| panic!("{list}"));
        self.get(&format!("{watch}&resourceVersion={version}")).await
    }

    /// Leaves only the pod `web`, with these container statuses.
    fn set_containers(&mut self, statuses: &[Value]) {
        let pods = vec![pod("web", statuses)];
        self.writer.apply([Update::Set { source: SourceId::ApiServer, pods }], Now::read());
    }

    /// Reports an attempt of the source.
    fn set_feed(&self, feed: PodFeed) {
        self.facts.send_modify(|facts| (facts.feed, facts.attempts) = (feed, facts.attempts + 1));
    }

    /// The cache becomes stale 15 s after the start of this.
    async fn reject_source(&self) {
        for _ in 0..2 {
            self.set_feed(PodFeed::Rejected);
            sleep(SECOND).await;
        }
    }

    #[track_caller]
    fn assert_reports(&self, text: &str) {
        let report = self.proxy.check(&self.api.service.store.load()).unwrap().detail;
        assert!(report.contains(text), "{report}");
    }
}

impl Reply {
    fn new(response: Response<Body>, connection: Option<Box<dyn AgentSession>>) -> Self {
        let header = |name| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
        Self {
            code: response.status().as_u16(),
            stays_open: header("connection").is_none(),
            forwarded: header(TARGET_HEADER),
            retry_after: header("retry-after").map(|seconds| seconds.parse::<u32>().unwrap() * SECOND),
            body: response.into_body().into_data_stream(),
            connection,
        }
    }

    async fn json(&mut self) -> Value {
        let pieces: Vec<_> = self.body.by_ref().map(Result::unwrap).collect().await;
        serde_json::from_slice(&pieces.concat()).unwrap()
    }

    /// Says what a watch does next within this many seconds.
    async fn within(&mut self, seconds: u32) -> &'static str {
        assert_eq!(self.code, 200);
        match timeout(seconds * SECOND, self.body.next()).await {
            Err(_) => "stays",
            Ok(None) => "ends",
            Ok(Some(Err(_))) => "breaks",
            Ok(Some(Ok(event))) if String::from_utf8_lossy(&event).contains("\"code\":410") => "expires",
            Ok(Some(Ok(_))) => "sends",
        }
    }
}

impl MemoryAccess {
    fn new(server: &FakeApiServer) -> Arc<Self> {
        Arc::new(Self { server: server.clone(), connector: connector(server).into() })
    }
}

/// Sends a request as the TLS listener does. `None` if the pod of the token is not known as an agent.
async fn send(
    connection: Box<dyn AgentSession>,
    api: &KubernetesApi,
    token: &str,
    method: &str,
    target: &str,
) -> Option<Reply> {
    let token = ServiceAccountToken::read_at_any_time(token).unwrap();
    let peer = Peer { address: Some(([10, 0, 0, 2], 1).into()), ..Peer::of_pod(token.pod.clone()) };
    let body = if method == "GET" { Body::empty() } else { "{}".into() };
    let request = Request::builder().method(method).uri(target).header("accept-encoding", "gzip");
    let request = request.body(body).unwrap();
    let response = connection.identify(api, &token, &peer).unwrap()?(request, Instant::now()).await;
    Some(Reply::new(response, Some(connection)))
}

/// Runs the proxy and the cache of the Node and the namespaces. That saves a last time when the proxy does.
fn start_background(proxy: &Arc<AgentProxy>, api: &Arc<KubernetesApi>) -> JoinSet<()> {
    let mut background =
        JoinSet::from_iter([proxy.clone().start(api.clone(), Box::pin(std::future::pending()))]);
    let [follower, saver] = [proxy.clone(), proxy.clone()];
    background.spawn(async move {
        follower
            .objects
            .follow(&follower.api_server, follower.facts.clone(), &ArcCell::default(), ListLimit::default())
            .await;
    });
    background.spawn(async move {
        let _saving = saver.is_saving_over.subscribe();
        saver.objects.keep_saved(is_set(&saver.is_saving_over)).await;
    });
    background
}

fn proxy(access: &Arc<MemoryAccess>, facts: &watch::Sender<ClusterFacts>, state: &TempDir) -> AgentProxy {
    let (server, access) = (access.server.clone(), access.clone());
    let monitor = HealthMonitor::new(
        connect_with(move || client(&server, "own")),
        connect_with(move || lock(&access.connector).clone()),
    );
    let objects = Arc::new(ClusterObjects::new(Some(state.path())));
    AgentProxy::new(monitor.into(), (NODE.into(), facts.subscribe()), objects, state.path(), "")
}

/// The rate limits use the real clock, so these are too high to matter.
fn shares() -> Shares {
    let limit = 1_000_000.try_into().unwrap();
    Shares::new(
        ResourceLimits::default(),
        RateConfig { per_second: limit, burst: limit, ..RateConfig::default() },
    )
}

/// An empty cache, and its writer.
fn cache(first_revision: Revision) -> (Arc<KubernetesApi>, StoreWriter<Recorder>) {
    let config =
        StoreConfig { required: vec![SourceId::ApiServer], first_revision, ..StoreConfig::default() };
    let (snapshots, (timeline, recorder)) = (Arc::new(ArcCell::default()), PodTimeline::new(first_revision));
    let (hub, _) = Hub::new(snapshots.clone(), ByteMeter::default(), 0);
    let (store, writer, _) = PodStore::without_thread(&config, snapshots, ByteMeter::default(), recorder);
    let shares = shares();
    let service = Service {
        store,
        hub,
        lists: OpenLists::new(ByteMeter::default(), &shares),
        policy: Policy::new(vec!["pod-uid=ruled,profile=no-env".parse().unwrap()]),
        identify: Arc::new(NoProcesses),
        locate: Arc::new(NoProcesses),
        has_sandboxes: false,
        shares,
        refusals: RefusalLog::default(),
        watch_buffer: 1,
        reporter: std::sync::OnceLock::new(),
    };
    (KubernetesApi::new(service.into(), timeline).into(), writer)
}

fn pod(name: &str, containers: &[Value]) -> SourcePod {
    let annotations = if name == "pinned" { json!({mode::MODE_ANNOTATION: "cache"}) } else { json!({}) };
    let pod = json!({
        "metadata": {"uid": name, "name": name, "namespace": "shop", "labels": {VIEW_LABEL: "node"}, "annotations": annotations},
        "spec": {"nodeName": NODE, "containers": [{"name": "a"}, {"name": "b", "env": [{"name": "PASSWORD", "value": "secret"}]}]},
        "status": {"containerStatuses": containers},
    });
    SourcePod::new(name.into(), "shop".into(), name.into(), &encoded(&pod))
}

/// Issues another token for a pod.
fn token_of(pod: &str) -> String {
    let claims = json!({"namespace": "shop", "pod": {"uid": pod, "name": pod}, "serviceaccount": {"name": "agent", "uid": "a1"}});
    TokenIssuer::new("k1").token_with(pod, &json!({"kubernetes.io": claims}))
}
