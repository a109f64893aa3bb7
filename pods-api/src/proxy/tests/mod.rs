//! The proxy on a paused clock, against an API server in memory.

mod connections;
mod modes;
mod rights;

use std::time::SystemTime;

use axum::body::{Body, BodyDataStream};
use futures_util::StreamExt as _;
use http::{Request, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::access::testing::NoProcesses;
use crate::access::{Peer, Policy, Shares};
use crate::api::kubernetes::PodTimeline;
use crate::api::kubernetes::publications::WatchNotifier;
use crate::api::kubernetes::tokens::ServiceAccountToken;
use crate::api::kubernetes::tokens::testing::TokenIssuer;
use crate::pod::{ArcCell, ByteMeter, Now, PodStore, Revision, SourceId, SourcePod, StoreConfig, Update};
use crate::service::{RefusalLog, Service};
use crate::testing::api_server::{MemoryApiServer, SECOND};
use crate::util::connector::{AnonymousConnector, Connecting, ServerStream};
use crate::watch::Hub;
use crate::wire::{encode_pod, parse_json};

const READER: [&str; 5] = ["get pods", "list pods", "watch pods", "list namespaces", "watch namespaces"];
const LIST: &str = "/api/v1/pods";
const POD: &str = "/api/v1/namespaces/shop/pods/web";
/// A watch without initial events.
const WATCH: &str = "/api/v1/pods?watch=1&labelSelector=none";

/// A node whose agents have the view `node` and one service account. `web` and `old` are plain, `pinned` has the
/// annotation for the cache, and `ruled` is under an access rule.
struct Node {
    server: MemoryApiServer,
    facts: watch::Sender<ClusterFacts>,
    api: Arc<KubernetesApi>,
    proxy: Arc<AgentProxy>,
    /// The token with which the test sends requests.
    token: String,
    state: TempDir,
    background: JoinSet<()>,
}

struct MemoryAccess(MemoryApiServer, AnonymousConnector);

/// A response, which keeps the client's connection open.
struct Reply {
    code: u16,
    body: BodyDataStream,
    connection: Box<dyn AgentSession>,
}

impl Node {
    /// The account has these rights, besides those of a [`READER`].
    fn start(rights: &[&'static str]) -> Self {
        let (server, facts, state) =
            (MemoryApiServer::default(), watch::Sender::default(), TempDir::new().unwrap());
        server.state().rights = [&READER, rights].concat();
        let (api, proxy) = (Arc::new(cache()), proxy(&server, &facts, &state));
        let background =
            JoinSet::from_iter([proxy.clone().start(api.clone(), Box::pin(std::future::pending()))]);
        Self { server, facts, api, proxy, token: token_of("web"), state, background }
    }

    async fn restart(&mut self) {
        self.proxy.finish_saving().await;
        self.background.shutdown().await;
        self.proxy = proxy(&self.server, &self.facts, &self.state);
        self.background.spawn(self.proxy.clone().start(self.api.clone(), Box::pin(std::future::pending())));
    }

    async fn get(&self, target: &str) -> Reply {
        self.send("GET", target).await
    }

    async fn send(&self, method: &str, target: &str) -> Reply {
        self.send_on(self.proxy.clone().open(Identified::default()), method, target).await
    }

    async fn send_on(&self, connection: Box<dyn AgentSession>, method: &str, target: &str) -> Reply {
        let token = ServiceAccountToken::read(&self.token, SystemTime::now()).unwrap();
        let peer = Peer { address: Some(([10, 0, 0, 2], 1).into()), ..Peer::of_pod(token.pod.clone()) };
        let body = if method == "GET" { Body::empty() } else { "{}".into() };
        let request = Request::builder().method(method).uri(target).body(body).unwrap();
        let response =
            connection.identify(&self.api, &token, &peer).unwrap().unwrap()(request, Instant::now()).await;
        Reply { code: response.status().as_u16(), body: response.into_body().into_data_stream(), connection }
    }

    /// Says who answers a read: `cache`, `API server`, or else the status.
    async fn source(&self, target: &str) -> String {
        let mut reply = self.get(target).await;
        let code = reply.code;
        match code {
            200 if reply.json().await["target"].is_string() => "API server".to_owned(),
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

    fn set_behind(&self, is_behind: bool) {
        self.facts.send_modify(|facts| facts.is_behind = is_behind);
    }

    #[track_caller]
    fn assert_reports(&self, text: &str) {
        let report = self.proxy.check(&self.api.service.store.load()).detail;
        assert!(report.contains(text), "{report}");
    }
}

impl Reply {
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

impl ReachApiServer for MemoryAccess {
    fn client(&self) -> Result<kube_client::Client, String> {
        let server = Some(self.0.clone()).filter(|server| !server.is_away()).ok_or("refused")?;
        let send = move |request: Request<kube_client::client::Body>| {
            let response = server.clone().answer(request.map(Body::new), 0);
            async { std::io::Result::Ok(response.await) }
        };
        Ok(kube_client::Client::new(tower::service_fn(send), "default"))
    }

    fn connector(&self) -> Result<AnonymousConnector, String> {
        let mut connector = self.1.clone();
        connector.authorities = self.0.state().authorities.into();
        Ok(connector)
    }
}

fn proxy(server: &MemoryApiServer, facts: &watch::Sender<ClusterFacts>, state: &TempDir) -> Arc<AgentProxy> {
    let balancer = server.clone();
    let connect = move |version| -> Connecting {
        let stream = balancer.accept(version).map(|stream| -> Box<dyn ServerStream> { Box::new(stream) });
        Box::pin(async { Ok(stream?) })
    };
    let access =
        MemoryAccess(server.clone(), AnonymousConnector::new("https://api".parse().unwrap(), connect, ""));
    Arc::new(AgentProxy::new(Arc::new(access), ("n1".into(), facts.subscribe()), state.path(), ""))
}

fn cache() -> KubernetesApi {
    let (source, first_revision) = (SourceId::ApiServer, Revision(1_800_000_000_000_000));
    let config = StoreConfig { required: vec![source], first_revision, ..StoreConfig::default() };
    let (snapshots, (timeline, recorder)) = (Arc::new(ArcCell::default()), PodTimeline::new(first_revision));
    let (hub, _) = Hub::new(snapshots.clone(), ByteMeter::default(), 0);
    let (store, mut writer, _) = PodStore::without_thread(&config, snapshots, ByteMeter::default(), recorder);
    writer.apply(
        [Update::Set { source, pods: ["web", "old", "pinned", "ruled"].map(pod).into() }],
        Now::read(),
    );
    let service = Service {
        store,
        hub,
        policy: Policy::new(vec!["pod-uid=ruled,profile=no-env".parse().unwrap()]),
        identify: Arc::new(NoProcesses),
        locate: Arc::new(NoProcesses),
        has_sandboxes: false,
        shares: Shares::default(),
        refusals: RefusalLog::default(),
        watch_buffer: 1,
        reporter: std::sync::OnceLock::new(),
    };
    KubernetesApi {
        service: service.into(),
        timeline,
        notifier: WatchNotifier::new(),
        requests: Arc::default(),
    }
}

fn pod(name: &str) -> SourcePod {
    let annotations = if name == "pinned" { json!({mode::MODE_ANNOTATION: "cache"}) } else { json!({}) };
    let pod = json!({
        "metadata": {"uid": name, "name": name, "namespace": "shop", "labels": {VIEW_LABEL: "node"}, "annotations": annotations},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "env": [{"name": "PASSWORD", "value": "secret"}]}]},
    });
    let bytes = encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap();
    SourcePod::new(name.into(), "shop".into(), name.into(), &bytes)
}

/// Issues another token for a pod.
fn token_of(pod: &str) -> String {
    let claims =
        json!({"namespace": "shop", "pod": {"uid": pod}, "serviceaccount": {"name": "agent", "uid": "a1"}});
    TokenIssuer::new("k1").token_with(pod, &json!({"kubernetes.io": claims}))
}
