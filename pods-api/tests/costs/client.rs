//! Measures calls and delivered events: the part of the worker, with one connection and without a socket.

use std::num::NonZeroU32;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use pods_api_core::access::{Identify, NoProcesses, Policy, RateConfig, ResourceLimits, Shares};
use pods_api_core::grpc::{GrpcConnection, GrpcServer};
use pods_api_core::pod::{ArcCell, ByteMeter, PodStore, SourceId, SourcePod, StoreConfig, Update};
use pods_api_core::service::{OpenLists, RefusalLog, Service};
use pods_api_core::watch::Hub;
use pods_api_net::http2::hpack::Encoder;
use pods_api_net::transport::{Accept as _, Outgoing, Protocol as _, SocketRole, WorkBudget};
use pods_api_proto::k8s::io::api::core::v1::{Container, EnvVar, Pod, PodSpec};
use pods_api_proto::k8s::io::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use pods_api_proto::v1alpha1::GetPodRequest;
use prost::Message as _;

use crate::allocations::allocations_of;

pub(crate) const PODS: usize = 100;
/// The number of the pod that changes, and that `GetPod` returns.
pub(crate) const CHANGING: usize = 7;
/// The number of the pod that has the service account `team-1/agent`.
pub(crate) const AGENT: usize = 1;
pub(crate) const MASK: &str = "metadata.name,metadata.namespace,metadata.labels,status.phase,status.podIPs";

const GET: &str = "/v1alpha1.Pods/GetPod";
const LIST: &str = "/v1alpha1.Pods/ListPods";

/// A call, or the delivery of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exchange {
    Get,
    MaskedGet,
    List,
    MaskedList,
    /// An event of an open watch.
    Event,
}

/// A server with pods, and one connection to it.
pub(crate) struct Client {
    server: Arc<GrpcServer>,
    connection: GrpcConnection,
    out: Outgoing,
    store: PodStore,
    woken: Arc<Woken>,
    next_stream: u32,
    version: usize,
    now: Instant,
    socket: UnixStream,
    _runtime: tokio::runtime::Runtime,
}

/// Set when the hub wakes the worker of the connection.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Release);
    }
}

impl Client {
    pub(crate) fn new() -> Self {
        Self::with(Policy::for_root_and(rustix::process::geteuid().as_raw()), Arc::new(NoProcesses))
    }

    pub(crate) fn with(policy: Policy, identify: Arc<dyn Identify>) -> Self {
        // Build the tables of the schema now. This is done once per process, so it is no part of a call.
        let _ = pods_api_wire::Mask::identity();
        let (snapshots, meter) = (Arc::new(ArcCell::default()), ByteMeter::default());
        let (hub, publisher) = Hub::new(snapshots.clone(), meter.clone(), usize::MAX);
        let unlimited = NonZeroU32::new(1_000_000_000).unwrap();
        let rates = RateConfig { per_second: unlimited, burst: unlimited, ..RateConfig::default() };
        let shares = Shares::new(ResourceLimits::default(), rates);
        let lists = OpenLists::new(meter.clone(), &shares);
        let sinks = (lists.clone(), publisher);
        let (store, thread) = PodStore::spawn(&StoreConfig::default(), snapshots, meter, sinks).unwrap();
        // The thread runs until the process ends.
        std::mem::forget(thread);
        let service = Service {
            store: store.clone(),
            hub,
            lists,
            policy,
            identify,
            has_sandboxes: false,
            locate: Arc::new(NoProcesses),
            shares,
            refusals: RefusalLog::default(),
            watch_buffer: 1024,
            reporter: std::sync::OnceLock::new(),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let server =
            GrpcServer::new(Arc::new(service), tonic::service::Routes::default(), runtime.handle().clone());
        let (socket, _) = UnixStream::pair().unwrap();
        let (now, woken) = (Instant::now(), Arc::<Woken>::default());
        let connection = server.accept(socket.as_fd(), SocketRole::Main, &Waker::from(woken.clone()), now);
        let mut client = Self {
            server,
            connection,
            out: Outgoing::default(),
            store,
            woken,
            next_stream: 1,
            version: 0,
            now,
            socket,
            _runtime: runtime,
        };
        client.publish();
        // Set all flow-control windows to their maximum.
        let mut hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        hello.extend(frame(4, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]));
        hello.extend(frame(8, 0, 0, &(i32::MAX - 65_535).to_be_bytes()));
        hello.extend(frame(4, 1, 0, &[]));
        client.serve(&hello);
        let watch = client.request("/v1alpha1.Pods/WatchPods", &[], None);
        client.serve(&watch);
        // A thread allocates the buckets for durations once, so that is no part of a call either.
        let get = client.request(GET, &GetPodRequest { pod_uid: uid(0) }.encode_to_vec(), None);
        client.serve(&get);
        // Only the second list fills the cache.
        let list = client.request(LIST, &[], None);
        client.serve(&list);
        client
    }

    /// Opens and closes another connection of the same process.
    pub(crate) fn connect(&self) {
        drop(self.server.accept(self.socket.as_fd(), SocketRole::Main, Waker::noop(), self.now));
    }

    /// Runs an operation. Returns the number of allocations of the worker.
    pub(crate) fn run(&mut self, operation: Exchange) -> u64 {
        let get = GetPodRequest { pod_uid: uid(CHANGING) }.encode_to_vec();
        let (serve, request): (fn(&mut Self, &[u8]) -> usize, _) = match operation {
            Exchange::Get => (get_counted, self.request(GET, &get, None)),
            Exchange::MaskedGet => (masked_get_counted, self.request(GET, &get, Some(MASK))),
            Exchange::List => (list_counted, self.request(LIST, &[], None)),
            Exchange::MaskedList => (masked_list_counted, self.request(LIST, &[], Some(MASK))),
            Exchange::Event => {
                self.woken.0.store(false, Ordering::Relaxed);
                self.publish();
                while !self.woken.0.load(Ordering::Acquire) {
                    std::thread::yield_now();
                }
                (event_counted, Vec::new())
            }
        };
        let (sent, allocations) = allocations_of(|| serve(self, &request));
        assert!(sent > 100, "{operation:?} sent {sent} bytes");
        allocations
    }

    /// Does the work of a worker: passes received bytes to the connection, or wakes it if there are none, and
    /// sends its output. Returns the number of sent bytes.
    fn serve(&mut self, bytes: &[u8]) -> usize {
        if bytes.is_empty() {
            self.connection.wake();
        } else {
            self.connection.receive(bytes, self.now);
        }
        let mut sent = 0;
        loop {
            self.connection.process(Some(&mut self.out), &mut WorkBudget::default(), self.now);
            let length = self.out.len();
            if length == 0 && !self.connection.is_behind() {
                return sent;
            }
            self.out.advance(length);
            sent += length;
        }
    }

    /// Encodes a request on a new stream.
    fn request(&mut self, path: &str, message: &[u8], mask: Option<&str>) -> Vec<u8> {
        let mut block = Encoder::default();
        let mut fields = vec![
            (":method", "POST"),
            (":scheme", "http"),
            (":path", path),
            (":authority", "localhost"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        fields.extend(mask.map(|mask| ("x-kubernetes-fieldmask", mask)));
        fields.iter().for_each(|(name, value)| block.field(name.as_bytes(), value.as_bytes()));
        let stream = self.next_stream;
        self.next_stream += 2;
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let mut request = frame(1, 4, stream, &block.finish());
        request.extend(frame(0, 1, stream, &[&[0], &length[..], message].concat()));
        request
    }

    /// Changes one pod and waits until the change is published.
    fn publish(&mut self) {
        self.version += 1;
        let version = self.version;
        let pods =
            (0..PODS).map(|number| pod(number, if number == CHANGING { version } else { 0 })).collect();
        let revision = self.store.load().revision();
        self.store.updates().send(Update::Set { source: SourceId::Manifest, pods }).unwrap();
        let deadline = Instant::now() + Duration::from_secs(120);
        while self.store.load().revision() == revision || !self.store.readiness().is_ready() {
            assert!(Instant::now() < deadline, "the change is published");
            std::thread::yield_now();
        }
    }
}

/// Wraps [`Client::serve`] in functions with different names, which callgrind counts separately.
macro_rules! counted {
    ($($name:ident)*) => {
        $(#[inline(never)]
        fn $name(client: &mut Client, bytes: &[u8]) -> usize {
            client.serve(bytes)
        })*
    };
}

counted! { get_counted masked_get_counted list_counted masked_list_counted event_counted }

pub(crate) fn uid(number: usize) -> String {
    format!("{number:08x}-0000-4000-8000-000000000000")
}

/// A pod of about 6 kB.
pub(crate) fn pod(number: usize, version: usize) -> SourcePod {
    let (name, namespace) = (format!("pod-{number}"), format!("team-{}", number % 7));
    let variable = |index| EnvVar {
        name: Some(format!("VARIABLE_{index}")),
        value: Some("v".repeat(80)),
        ..Default::default()
    };
    let container = |index| Container {
        name: Some(format!("container-{index}")),
        image: Some("registry.example/team/app:1.2.3".into()),
        env: (0..20).map(variable).collect(),
        ..Default::default()
    };
    let labels = [("app".to_owned(), "web".to_owned()), ("version".to_owned(), version.to_string())];
    let pod = Pod {
        metadata: Some(ObjectMeta {
            name: Some(name.clone()),
            namespace: Some(namespace.clone()),
            uid: Some(uid(number)),
            labels: labels.into(),
            ..Default::default()
        }),
        spec: Some(PodSpec {
            containers: (0..3).map(container).collect(),
            service_account_name: (number == AGENT).then(|| "agent".to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    };
    SourcePod {
        uid: uid(number).into(),
        namespace: namespace.into(),
        name: name.into(),
        is_uid_provisional: false,
        pod: pod.encode_to_vec().into(),
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
