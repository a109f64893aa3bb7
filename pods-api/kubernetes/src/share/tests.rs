//! Callers that never read, on real sockets and a paused clock.

use std::io::{Read as _, Write as _};
use std::num::NonZeroU32;
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;
use std::time::Duration;

use futures_util::stream;
use http::Method;
use pods_api_core::access::{NoProcesses, Peer, Policy, RateConfig, ResourceLimits, Shares};
use pods_api_core::apiserver::{Event, ResourceVersion};
use pods_api_core::objects::{ClusterObject, ClusterObjects, ObjectKind, ObjectsByName, decode};
use pods_api_core::pod::testing::PodSketch;
use pods_api_core::pod::{
    ArcCell, ByteMeter, Now, PodStore, Snapshot, SourceId, StoreConfig, StoreWriter, Update,
};
use pods_api_core::service::{OpenLists, RefusalLog, Service};
use pods_api_core::watch::{Hub, Publisher};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::super::client_stream::UnixClient;
use super::super::connection;
use super::super::request::ApiRequest;
use super::super::server::Listening;
use super::super::timeline::{PodTimeline, Recorder};
use super::*;

/// The size of a pod and of a namespace. A socket takes far less.
const OBJECT_BYTES: usize = 1 << 20;
const SHARE_BYTES: usize = 2 * OBJECT_BYTES;
const CONNECTIONS: usize = 12;

const FROZEN: u32 = 1;
const NEIGHBOUR: u32 = 9;

/// A server with the pods and the namespaces `a`, `b` and `c`.
struct Node {
    api: Arc<KubernetesApi>,
    writer: StoreWriter<((OpenLists, Publisher), Recorder)>,
    objects: Arc<ClusterObjects>,
    listening: watch::Sender<Listening>,
    version: u64,
}

impl Node {
    fn start() -> Self {
        let limits = ResourceLimits { bytes: 4 * SHARE_BYTES, ..ResourceLimits::default() };
        let tokens = NonZeroU32::new(1_000_000).unwrap();
        let shares =
            Shares::new(limits, RateConfig { per_second: tokens, burst: tokens, ..RateConfig::default() });
        let (config, snapshots, meter) =
            (StoreConfig::default(), Arc::new(ArcCell::default()), ByteMeter::default());
        let (hub, publisher) = Hub::new(snapshots.clone(), meter.clone(), usize::MAX);
        let (timeline, recorder) = PodTimeline::new(config.first_revision);
        let lists = OpenLists::new(meter.clone(), &shares);
        let sinks = ((lists.clone(), publisher), recorder);
        let (store, writer, _) = PodStore::without_thread(&config, snapshots, meter, sinks);

        let objects = Arc::new(ClusterObjects::new(None));
        hub.metadata().set_source(objects.clone(), "node-1".into());
        tokio::spawn(lists.follow(objects.clone()));
        let rule = |uid| format!("uid={uid},resources=namespaces").parse().unwrap();
        let service = Service {
            store,
            hub,
            lists,
            policy: Policy::new((FROZEN..=NEIGHBOUR).map(rule).collect()),
            identify: Arc::new(NoProcesses),
            locate: Arc::new(NoProcesses),
            has_sandboxes: false,
            shares,
            refusals: RefusalLog::default(),
            watch_buffer: 1,
            reporter: OnceLock::new(),
        };
        let api = Arc::new(KubernetesApi::new(service.into(), timeline));
        let relay = api.clone();
        tokio::spawn(async move { relay.notifier.relay(&relay.timeline).await });

        let mut node = Self { api, writer, objects, listening: watch::Sender::default(), version: 0 };
        node.writer.apply([Update::Set { source: SourceId::Manifest, pods: Vec::new() }], Now::read());
        node.apply(Event::Listed(Vec::new(), ResourceVersion(1)));
        for name in ["a", "b", "c"] {
            node.put_pod(name);
            node.put_namespace(name);
        }
        node
    }

    fn put_pod(&mut self, name: &str) {
        let pods = vec![PodSketch::new(name).name(name).padding(OBJECT_BYTES).source_pod()];
        self.writer
            .apply([Update::Changes { source: SourceId::Manifest, pods, gone: Vec::new() }], Now::read());
    }

    fn put_namespace(&mut self, name: &str) {
        self.version += 10;
        let annotations = json!({"a": "x".repeat(OBJECT_BYTES)});
        let metadata =
            json!({"name": name, "resourceVersion": self.version.to_string(), "annotations": annotations});
        let object = decode(json!({"metadata": metadata}).to_string().as_bytes(), &ObjectsByName::new());
        self.apply(Event::Changed(object.unwrap()));
    }

    fn apply(&self, event: Event<Arc<ClusterObject>>) {
        let cache = self.objects.get(ObjectKind::Namespace);
        cache.start(&"node-1".into());
        cache.apply(event, &Snapshot::default());
    }

    fn caller(&self, uid: u32) -> Arc<Caller> {
        Arc::new(self.api.service.caller(Peer::on_host(uid, uid)))
    }

    /// Opens a connection, and sends these requests at once.
    fn send(&self, uid: u32, requests: &str) -> UnixStream {
        let (mut client, socket) = UnixStream::pair().unwrap();
        client.write_all(requests.as_bytes()).unwrap();
        client.set_nonblocking(true).unwrap();
        socket.set_nonblocking(true).unwrap();
        let socket = UnixClient::new(socket.try_into().unwrap());
        tokio::spawn(connection::serve(
            self.api.clone(),
            socket,
            self.caller(uid),
            self.listening.subscribe(),
        ));
        client
    }

    /// In HTTP/1.0, the body is sent as it is until the connection closes.
    fn begin(&self, uid: u32, target: &str) -> UnixStream {
        self.send(uid, &format!("GET {target} HTTP/1.0\r\n\r\n"))
    }

    fn held(&self, resource: Resource) -> usize {
        self.api.service.shares.held(resource)
    }
}

/// Lets the server do all that it can. The paused clock advances only while no task can run.
async fn settle() {
    for _ in 0..100 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Reads until the server closes the connection. Returns the code, and the body if that is whole JSON.
async fn read_answer(mut client: UnixStream) -> (u16, Option<Value>) {
    let mut answer = Vec::new();
    let closed = async {
        while client.read_to_end(&mut answer).is_err() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), closed).await.expect("the answer ends");
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).ok())
}

/// Whether the server has begun to send an object, of which it must then keep the rest.
fn has_begun_object(client: &UnixStream) -> bool {
    rustix::io::ioctl_fionread(client).unwrap() > 32 << 10
}

/// A caller sends a request many times on each of many connections, and reads nothing. The pod and the
/// namespace `late` come afterwards.
async fn assert_is_bounded(target: &str, has_objects: bool) {
    let mut node = Node::start();
    // A connection has to stall, also with short answers.
    let repeats = if has_objects { 3 } else { 2000 };
    let requests = format!("GET {target} HTTP/1.1\r\n\r\n").repeat(repeats);
    let clients = [(); CONNECTIONS].map(|()| node.send(FROZEN, &requests));
    settle().await;
    node.put_pod("late");
    node.put_namespace("late");
    settle().await;

    if has_objects {
        let kept = clients.iter().filter(|client| has_begun_object(client)).count();
        assert_eq!(kept * OBJECT_BYTES, SHARE_BYTES, "{target}");
        assert_eq!(read_answer(node.begin(FROZEN, "/version")).await.0, 429, "{target}");
    } else {
        assert!((CONNECTIONS..SHARE_BYTES).contains(&node.held(Resource::Bytes)), "{target}");
    }
    for own in ["/api/v1/pods", "/api/v1/namespaces"] {
        let (code, list) = read_answer(node.begin(NEIGHBOUR, own)).await;
        assert_eq!(
            (code, list.unwrap()["items"].as_array().unwrap().len()),
            (200, 4),
            "{own} beside {target}"
        );
    }

    drop(clients);
    settle().await;
    assert_eq!(Resource::ALL.map(|resource| node.held(resource)), [0; Resource::ALL.len()], "{target}");
}

/// Defines a test for each variant of [`ApiRequest`]. It does not compile if one is missing.
macro_rules! cases {
    ($($test:ident: $variant:pat => $targets:expr,)*) => {
        fn test_of(request: &ApiRequest) -> &'static str {
            match request {
                $($variant => stringify!($test),)*
            }
        }

        $(
            #[tokio::test(start_paused = true)]
            async fn $test() {
                for target in $targets {
                    let request = ApiRequest::parse(&Method::GET, &target.parse().unwrap()).unwrap();
                    assert_eq!(test_of(&request), stringify!($test), "{target}");
                    assert_is_bounded(target, !matches!(request, ApiRequest::Document(_))).await;
                }
            }
        )*
    };
}

cases! {
    unread_documents_stay_within_the_share: ApiRequest::Document(_) => ["/api/v1"],
    unread_lists_and_watches_of_pods_stay_within_the_share: ApiRequest::Pods(_) => [
        "/api/v1/pods",
        "/api/v1/pods?watch=1",
        "/api/v1/pods?watch=1&fieldSelector=metadata.name%3Dlate",
    ],
    unread_pods_stay_within_the_share: ApiRequest::Pod(_) => ["/api/v1/namespaces/default/pods/a"],
    unread_lists_of_the_kubelet_stay_within_the_share: ApiRequest::KubeletPods => ["/pods"],
    unread_lookups_stay_within_the_share: ApiRequest::Lookup(_) => ["/lookup?uid=a", "/lookup?uid=late&wait=60s"],
    unread_namespaces_stay_within_the_share: ApiRequest::Objects(_) => [
        "/api/v1/namespaces/a",
        "/api/v1/namespaces",
        "/api/v1/namespaces?watch=1",
        "/api/v1/namespaces?watch=1&fieldSelector=metadata.name%3Dlate",
    ],
}

#[tokio::test(start_paused = true)]
async fn caller_that_reads_gets_all_answers_although_they_exceed_its_share_together() {
    let mut node = Node::start();
    let target = "/api/v1/pods?watch=1&timeoutSeconds=5&fieldSelector=metadata.name%3Dlate";
    let watches = [(); CONNECTIONS].map(|()| node.begin(FROZEN, target));
    settle().await;
    node.put_pod("late");
    for (code, event) in futures_util::future::join_all(watches.map(read_answer)).await {
        assert_eq!((code, &event.unwrap()["type"]), (200, &json!("ADDED")));
    }
}

#[tokio::test(start_paused = true)]
async fn caller_that_leaves_frees_its_share_also_with_further_requests_behind_a_silent_one() {
    for (target, resource) in [
        ("/lookup?uid=never&wait=60s", Resource::Lookups),
        ("/api/v1/pods?watch=1&labelSelector=never", Resource::Watches),
    ] {
        let node = Node::start();
        let client = node.send(FROZEN, &format!("GET {target} HTTP/1.1\r\n\r\n").repeat(1000));
        settle().await;
        assert_eq!(node.held(resource), 1, "{target}");
        drop(client);
        settle().await;
        assert_eq!([resource, Resource::Connections].map(|it| node.held(it)), [0, 0], "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_lists_of_namespaces_pay_only_for_those_that_have_been_replaced() {
    let mut node = Node::start();
    let names: Vec<_> = (0..12).map(|number| format!("team-{number}")).collect();
    for name in &names {
        node.put_namespace(name);
    }
    let [first, second, streaming, _fourth] = [(1, ""), (2, ""), (3, "?watch=1"), (4, "")]
        .map(|(uid, query)| node.begin(uid, &format!("/api/v1/namespaces{query}")));
    settle().await;
    let outdated = |node: &Node| node.api.service.lists.outdated_bytes() / OBJECT_BYTES;
    assert_eq!(outdated(&node), 0);
    for uid in [1, NEIGHBOUR] {
        assert_eq!(read_answer(node.begin(uid, "/lookup?uid=a&fields=metadata.name")).await.0, 200);
    }

    node.put_namespace("team-9");
    assert_eq!(outdated(&node), 1, "all lists share the old state");
    let items = read_answer(first).await.1.unwrap()["items"].take();
    assert_eq!(
        (items.as_array().unwrap().len(), &items[14]["metadata"]["resourceVersion"]),
        (15, &json!("130"))
    );

    for name in &names {
        node.put_namespace(name);
    }
    settle().await;
    assert_eq!(outdated(&node), 0, "the lists have ended, although their clients do not read");
    assert_eq!(read_answer(second).await, (200, None));
    assert_eq!(read_answer(streaming).await.0, 200);
}

#[tokio::test]
async fn slow_routes_and_streams_of_one_caller_hardly_delay_another() {
    const REQUESTS: usize = 50;
    for is_stream in [false, true] {
        let node = Node::start();
        let (worked, order) = std::sync::mpsc::channel();
        let mut requests = tokio::task::JoinSet::new();
        for uid in [FROZEN; REQUESTS].into_iter().chain([NEIGHBOUR]) {
            let (api, caller, worked) = (node.api.clone(), node.caller(uid), worked.clone());
            // This is longer than a turn on any machine.
            let work = async move {
                std::thread::sleep(Duration::from_millis(2));
                worked.send(uid).map(|()| Bytes::new())
            };
            requests.spawn(async move {
                let route = async {
                    let body = if is_stream {
                        Body::from_stream(stream::once(work))
                    } else {
                        work.await.unwrap().into()
                    };
                    Ok(Response::new(body))
                };
                let response = api.within_share(&caller, Box::pin(route)).await;
                axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            });
        }
        requests.join_all().await;
        let earlier = order.try_iter().position(|uid| uid == NEIGHBOUR).unwrap();
        assert!(earlier <= 3, "{earlier} requests of the other caller came first");
    }
}
