//! Clients that call and watch without a pause while servers replace each other. They retry nothing: each
//! error is a failure.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::TryStreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube_client::config::{KubeConfigOptions, Kubeconfig};
use kube_client::core::WatchEvent;
use kube_client::core::params::{ListParams, WatchParams};
use kube_client::{Api, Client, Config};
use pods_api_proto::k8s::io::api::core::v1::Pod as ProtobufPod;
use pods_api_proto::v1alpha1::pods_client::PodsClient;
use pods_api_proto::v1alpha1::{EventType, ListPodsRequest, WatchPodsRequest};
use prost::Message as _;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;

use crate::harness::eventually;
use crate::support::runtime::node::connect;

/// The time between the calls of one client: 200 a second. In a debug build, two cores manage only a tenth of
/// that.
const INTERVAL: Duration = Duration::from_millis(if cfg!(debug_assertions) { 50 } else { 5 });

/// How many calls of one client can wait for their answers: those of 2.5 s in an optimized build.
const OPEN_CALLS: usize = if cfg!(debug_assertions) { 4 } else { 500 };

/// Flags of the server without which this one caller would exceed its limits.
pub(crate) const LIMITS: [&str; 4] =
    ["--rate-limit-qps=100000", "--rate-limit-burst=100000", "--caller-share=100", "--max-connections=3000"];

/// The number of watches of each API.
const WATCHES: usize = 50;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The label `version` of each pod that has one, by the pod's name.
pub(crate) type Versions = BTreeMap<String, String>;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Where the server listens.
pub(crate) struct Addresses {
    /// The sockets for gRPC.
    pub(crate) grpc: Vec<PathBuf>,
    pub(crate) kubernetes: PathBuf,
    /// The port of `--kubernetes-http`.
    pub(crate) http: SocketAddr,
    /// The kubeconfig for `--kubernetes-listen`.
    pub(crate) kubeconfig: PathBuf,
    pub(crate) admin: SocketAddr,
}

/// The running clients. Dropping this ends them.
pub(crate) struct Load {
    runtime: Runtime,
    record: Arc<Record>,
    watchers: Vec<Arc<Mutex<Versions>>>,
    started: Instant,
}

#[derive(Default)]
struct Record {
    failures: Mutex<Vec<String>>,
    /// The number of successful calls of each client.
    calls: Mutex<BTreeMap<String, u64>>,
    grpc: Newest,
    /// This API shows a revision a moment later than gRPC.
    kubernetes: Newest,
}

/// The newest revision that any client has seen.
#[derive(Default)]
struct Newest(AtomicU64);

impl Newest {
    /// Makes a call that returns a revision, which must not be older than one that was seen before the call
    /// began.
    async fn check<T>(&self, call: impl Future<Output = Outcome<(u64, T)>>) -> Outcome<T> {
        let before = self.0.load(Ordering::SeqCst);
        let (revision, answer) = call.await?;
        self.0.fetch_max(revision, Ordering::SeqCst);
        if revision < before { Err(format!("revision {revision} after {before}").into()) } else { Ok(answer) }
    }
}

impl Load {
    /// Starts the clients, in the network namespace of this thread.
    pub(crate) fn start(addresses: &Addresses) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let mut load =
            Self { runtime, record: Arc::default(), watchers: Vec::new(), started: Instant::now() };
        let Addresses { http, admin, .. } = *addresses;
        eventually("the kubeconfig", TIMEOUT, || addresses.kubeconfig.exists().then_some(()));
        let config = Kubeconfig::read_from(&addresses.kubeconfig).unwrap();
        let options = KubeConfigOptions::default();
        let config = Config::from_custom_kubeconfig(config, &options);
        let mut config = load.runtime.block_on(config).unwrap();
        config.proxy_url = None;

        for (number, socket) in addresses.grpc.iter().cloned().enumerate() {
            load.call(&format!("gRPC socket {number}"), move |record| list_grpc(record, socket.clone()));
        }
        let socket = addresses.kubernetes.clone();
        load.call("Kubernetes socket", move |record| list_http(record, UnixStream::connect(socket.clone())));
        load.call("plain HTTP", move |record| list_http(record, TcpStream::connect(http)));
        load.call("admin", move |_| async move { get(TcpStream::connect(admin), "/readyz").await.map(drop) });
        let (tls, kept) = (config.clone(), load.runtime.block_on(async { pods(&config) }));
        load.call("TLS", move |record| list(record, pods(&tls)));
        load.repeat("TLS, keeping its connection", 1, move |record| list(record, kept.clone()));

        for number in 0..WATCHES {
            let (socket, versions) =
                (addresses.grpc[number % addresses.grpc.len()].clone(), load.add_watcher());
            load.repeat("gRPC watches", 1, move |record| {
                watch_grpc(record, socket.clone(), versions.clone())
            });
            let (pods, versions) = (load.runtime.block_on(async { pods(&config) }), load.add_watcher());
            load.repeat("informers", 1, move |record| inform(record, pods.clone(), versions.clone()));
        }
        load
    }

    fn add_watcher(&mut self) -> Arc<Mutex<Versions>> {
        self.watchers.push(Arc::default());
        self.watchers.last().unwrap().clone()
    }

    /// Starts a call every [`INTERVAL`], also if earlier ones have no answer yet.
    fn call<F>(&self, name: &str, call: impl Fn(Arc<Record>) -> F + Send + 'static)
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        self.repeat(name, OPEN_CALLS, call);
    }

    fn repeat<F>(&self, name: &str, at_once: usize, call: impl Fn(Arc<Record>) -> F + Send + 'static)
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        let (record, name) = (self.record.clone(), name.to_owned());
        record.calls.lock().unwrap().insert(name.clone(), 0);
        self.runtime.spawn(async move {
            let (mut interval, open) = (tokio::time::interval(INTERVAL), Arc::new(Semaphore::new(at_once)));
            loop {
                if open.available_permits() == 0 {
                    drop(open.acquire().await);
                    interval.reset();
                }
                interval.tick().await;
                let permit = open.clone().acquire_owned().await;
                let (next, record, name) = (call(record.clone()), record.clone(), name.clone());
                tokio::spawn(async move {
                    match next.await {
                        Ok(()) => *record.calls.lock().unwrap().get_mut(&name).unwrap() += 1,
                        Err(error) => record.failures.lock().unwrap().push(format!("{name}: {error:?}")),
                    }
                    drop(permit);
                });
            }
        });
    }

    /// Waits until every watcher has these pods, and every other client has made more calls. No call may have
    /// failed.
    #[track_caller]
    pub(crate) fn expect(&self, expected: &Versions) {
        let calls = || self.record.calls.lock().unwrap().clone();
        let before = calls();
        eventually(&format!("all clients to go on, with the pods {expected:?}"), TIMEOUT, || {
            let failures = self.record.failures.lock().unwrap().clone();
            assert!(
                failures.is_empty(),
                "{} failures: {:#?}",
                failures.len(),
                &failures[..failures.len().min(20)]
            );
            let is_watcher = |name: &str| ["gRPC watches", "informers"].contains(&name);
            let go_on = calls().iter().all(|(name, calls)| is_watcher(name) || *calls > before[name] + 5);
            (go_on && self.watchers.iter().all(|watcher| *watcher.lock().unwrap() == *expected)).then_some(())
        });
    }

    /// Prints how many calls have succeeded each second. Those of watchers are the watches that have ended.
    pub(crate) fn report(&self) {
        let seconds = self.started.elapsed().as_secs_f64();
        for (name, calls) in &*self.record.calls.lock().unwrap() {
            eprintln!("{name}: {calls} calls in {seconds:.1} s, {:.0} a second", *calls as f64 / seconds);
        }
    }
}

/// A client with connections of its own.
fn pods(config: &Config) -> Api<Pod> {
    Api::all(Client::try_from(config.clone()).unwrap())
}

fn revision_of<T>(response: tonic::Response<T>) -> Outcome<(u64, T)> {
    let revision = response.metadata().get("x-pods-api-revision").ok_or("no revision")?.to_str()?.parse()?;
    Ok((revision, response.into_inner()))
}

async fn list_grpc(record: Arc<Record>, socket: PathBuf) -> Outcome<()> {
    let call = async {
        let mut client = PodsClient::new(connect(&socket).await?);
        revision_of(client.list_pods(ListPodsRequest {}).await?)
    };
    record.grpc.check(call).await.map(drop)
}

/// Sends a request on a new connection. Returns the body of the response.
async fn get(
    connect: impl Future<Output = std::io::Result<impl AsyncRead + AsyncWrite + Unpin>>,
    path: &str,
) -> Outcome<String> {
    let mut stream = connect.await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with("HTTP/1.0 200") => Ok(body.to_owned()),
        _ => Err(format!("the response is {response:?}").into()),
    }
}

async fn list_http(
    record: Arc<Record>,
    connect: impl Future<Output = std::io::Result<impl AsyncRead + AsyncWrite + Unpin>>,
) -> Outcome<()> {
    let call = async {
        let list: Value = serde_json::from_str(&get(connect, "/api/v1/pods?labelSelector=none").await?)?;
        Ok((list["metadata"]["resourceVersion"].as_str().ok_or("no version")?.parse()?, ()))
    };
    record.kubernetes.check(call).await
}

async fn list(record: Arc<Record>, pods: Api<Pod>) -> Outcome<()> {
    list_labelled(&record, &pods, "none").await.map(drop)
}

/// Returns the resource version, and the pods that have a label.
async fn list_labelled(record: &Record, pods: &Api<Pod>, label: &str) -> Outcome<(u64, Vec<Pod>)> {
    let call = async {
        let list = pods.list(&ListParams::default().labels(label)).await?;
        let version = list.metadata.resource_version.ok_or("no version")?.parse()?;
        Ok((version, (version, list.items)))
    };
    record.kubernetes.check(call).await
}

/// Follows one watch until the server ends it.
async fn watch_grpc(record: Arc<Record>, socket: PathBuf, versions: Arc<Mutex<Versions>>) -> Outcome<()> {
    let is_end = |status: &tonic::Status| status.message() == "the server is shutting down";
    let before = record.grpc.0.load(Ordering::SeqCst);
    let mut client = PodsClient::new(connect(&socket).await?);
    let (revision, mut events) = match client.watch_pods(WatchPodsRequest::default()).await {
        Err(status) if is_end(&status) => return Ok(()),
        response => revision_of(response?)?,
    };
    if revision < before {
        return Err(format!("revision {revision} after {before}").into());
    }
    let mut known = Versions::new();
    loop {
        let event = match events.message().await {
            Err(status) if is_end(&status) => return Ok(()),
            event => event?.ok_or("the watch has ended without a status")?,
        };
        let metadata = ProtobufPod::decode(&*event.pod)?.metadata.unwrap_or_default();
        match metadata.labels.get("version").filter(|_| event.r#type() != EventType::Deleted) {
            Some(version) => known.insert(metadata.name().to_owned(), version.clone()),
            None => known.remove(metadata.name()),
        };
        versions.lock().unwrap().clone_from(&known);
    }
}

/// Does what an informer does: lists, and watches from the last version until that has expired.
async fn inform(record: Arc<Record>, pods: Api<Pod>, versions: Arc<Mutex<Versions>>) -> Outcome<()> {
    let entry = |pod: Pod| Some((pod.metadata.name?, pod.metadata.labels?.remove("version")?));
    let (mut revision, items) = list_labelled(&record, &pods, "version").await?;
    *versions.lock().unwrap() = items.into_iter().filter_map(entry).collect();
    loop {
        let (parameters, from) = (WatchParams::default().labels("version"), revision.to_string());
        let mut events = std::pin::pin!(pods.watch(&parameters, &from).await?);
        while let Some(event) = events.try_next().await? {
            let (pod, exists) = match event {
                WatchEvent::Added(pod) | WatchEvent::Modified(pod) => (pod, true),
                WatchEvent::Deleted(pod) => (pod, false),
                WatchEvent::Bookmark(_) => continue,
                WatchEvent::Error(status) if status.code == 410 => return Ok(()),
                WatchEvent::Error(status) => return Err(format!("{status:?}").into()),
            };
            let before = revision;
            revision = pod.metadata.resource_version.as_deref().ok_or("no version")?.parse()?;
            if revision <= before {
                return Err(format!("revision {revision} after {before}").into());
            }
            let (name, version) = entry(pod).ok_or("no label")?;
            let mut versions = versions.lock().unwrap();
            if exists {
                versions.insert(name, version)
            } else {
                versions.remove(&name)
            };
        }
    }
}
