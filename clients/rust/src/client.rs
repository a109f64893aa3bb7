//! The calls that only pods-api has.

use std::error::Error as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{
    LookupRequest, NamespacedName, StatusRequest, WhoAmIRequest, check, lookup_request,
};
use prost::Message as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::connector::{Connector, Purpose};
use crate::pacer::Pacer;
use crate::{Error, Match, Options, Pod};

const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// The pause before a lookup is repeated while the server is away.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The calling process as the server sees it.
pub use pods_api_proto::podsapi::v1::WhoAmIResponse as Identity;

/// Identifies a pod in [`Client::lookup`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Key<'a> {
    /// `metadata.uid`.
    Uid(&'a str),
    /// The namespace and the name.
    Name(&'a str, &'a str),
    /// The ID of a container or a sandbox, or a unique prefix of it.
    ContainerId(&'a str),
    /// A process ID as the caller sees it. The lookup fails if the caller's pod has no `hostPID`.
    Pid(u32),
    /// A process ID of the node, as from an eBPF program. The caller's pod needs no `hostPID`. If the node is a
    /// container, eBPF programs see other IDs.
    NodePid(u32),
    /// A path below the cgroup mount, or a line of `/proc/PID/cgroup`.
    CgroupPath(&'a str),
    /// A result of `bpf_get_current_cgroup_id`.
    CgroupId(u64),
    /// An address that the pod has now.
    Ip(IpAddr),
    /// Like [`Key::Ip`], but if no pod has the address, finds the one that has released it last, with
    /// [`Match::is_address_released`]. Use it for a late packet, and never to decide who a caller is.
    IpOrFormerOwner(IpAddr),
}

/// Calls pods-api. It connects when needed, and repeats only a lookup that has a wait, or that the rate
/// limit has rejected. Clones share the connection.
///
/// Calls have no time limit. Use [`tokio::time::timeout`] for one.
#[derive(Debug, Clone)]
pub struct Client {
    options: Arc<Options>,
    connector: Arc<Connector>,
    /// Calls wait at this lock while one of them connects.
    channel: Arc<Mutex<Option<Channel>>>,
    pacer: Arc<Pacer>,
}

impl Client {
    /// Creates a client. The server need not run yet.
    pub fn new(options: Options) -> Self {
        Self {
            connector: Arc::new(Connector::new(&options, Purpose::Calls)),
            options: Arc::new(options),
            channel: Arc::default(),
            pacer: Arc::default(),
        }
    }

    /// Finds a pod, and waits up to `wait` for it to appear. The server waits for a minute at most.
    ///
    /// Within the same time, the lookup also waits for a server that is starting, restarting or being
    /// replaced.
    ///
    /// At the server's rate limit, the lookups of all clones take turns at that rate.
    /// Use a [`Cache`](crate::Cache) for each packet or line of a log.
    ///
    /// # Errors
    ///
    /// The server is unreachable, is the kubelet, or rejects the call, for example because several pods have
    /// the key.
    pub async fn lookup(&self, key: Key<'_>, wait: Duration) -> Result<Option<Match>, Error> {
        let end = Instant::now() + wait.min(LONGEST_WAIT);
        loop {
            let found = self.lookup_until(key, end).await.map(Result::ok);
            let is_server_away = found.as_ref().is_err_and(|error| self.is_server_away(error));
            if !is_server_away || Instant::now() >= end {
                return found;
            }
            sleep_until(end.min(Instant::now() + RETRY_AFTER)).await;
        }
    }

    /// Whether the next server can answer a call that has failed with this error.
    fn is_server_away(&self, error: &Error) -> bool {
        let status = match error {
            Error::Call(status) => status,
            Error::Unsupported => return self.connector.may_get_server(),
            _ => return !error.is_refusal(),
        };
        // A status with a source is not from the server, and its code depends on where the connection has
        // broken.
        let has_stopped = status.code() == Code::Unavailable || status.source().is_some();
        // FAILED_PRECONDITION alone can also mean that several pods have the key.
        has_stopped || status.message().starts_with("Kubelet is initializing")
    }

    /// Like [`Client::lookup`], but does not continue at the next server. Without a pod, returns the server's
    /// reason.
    pub(crate) async fn lookup_until(
        &self,
        key: Key<'_>,
        end: Instant,
    ) -> Result<Result<Match, Status>, Error> {
        self.pacer.run(|| self.lookup_once(key, end - Instant::now())).await
    }

    async fn lookup_once(&self, key: Key<'_>, wait: Duration) -> Result<Result<Match, Status>, Error> {
        let request = self.options.request(LookupRequest {
            key: Some(encode(key)),
            wait: wait.try_into().ok(),
            former_owner: matches!(key, Key::IpOrFormerOwner(_)),
            node_pid: matches!(key, Key::NodePid(_)),
        })?;
        let found = match self.node().await?.lookup(request).await {
            Ok(found) => found.into_inner(),
            Err(status) if status.code() == Code::NotFound => return Ok(Err(status)),
            Err(status) => return Err(self.fail(status).await),
        };
        let pod = Pod::decode(found.pod).map_err(|error| Error::Call(Status::internal(error.to_string())))?;
        let optional = |text: String| (!text.is_empty()).then(|| text.into());
        Ok(Ok(Match {
            pod: Arc::new(pod),
            container_id: optional(found.container_id),
            container_name: optional(found.container_name),
            is_deleted: found.deleted,
            is_address_released: found.address_released,
        }))
    }

    /// Describes the calling process and its pod. It needs no access rule.
    ///
    /// # Errors
    ///
    /// The server is unreachable or is the kubelet, or the caller is at its rate limit.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        match self.node().await?.who_am_i(WhoAmIRequest {}).await {
            Ok(identity) => Ok(identity.into_inner()),
            Err(status) => Err(self.fail(status).await),
        }
    }

    /// Returns whether the kubelet's probe results for some pod do not reach pods-api. If the kubelet has no
    /// Pods API, that happens in an outage of the API server, if the kubelet is dead or cut off, and for a
    /// static pod without a mirror pod.
    ///
    /// pods-api then runs HTTP, TCP and gRPC probes itself, but other containers keep their last readiness. A
    /// [`Cache`](crate::Cache) is not stale for that reason.
    ///
    /// # Errors
    ///
    /// The server is unreachable, is the kubelet, or rejects the call.
    pub async fn readiness_can_be_outdated(&self) -> Result<bool, Error> {
        let status = match self.node().await?.status(StatusRequest {}).await {
            Ok(status) => status.into_inner(),
            Err(status) => return Err(self.fail(status).await),
        };
        let is_ok =
            |name| Some(status.checks.iter().find(|check| check.name == name)?.state() == check::State::Ok);
        let has_reports = status.kubelet_connected || is_ok("source/apiserver") == Some(true);
        Ok(!has_reports || ["readiness", "source/upstream"].map(is_ok).contains(&Some(false)))
    }

    async fn node(&self) -> Result<NodeClient<Channel>, Error> {
        let mut shared = self.channel.lock().await;
        let channel = match &*shared {
            Some(channel) => channel.clone(),
            None => shared.insert(self.connector.connect(|endpoint| endpoint).await?.0).clone(),
        };
        Ok(NodeClient::new(channel).max_decoding_message_size(usize::MAX))
    }

    /// Lets the next call choose the socket again, if this one has not reached pods-api.
    async fn fail(&self, status: Status) -> Error {
        if matches!(status.code(), Code::Unavailable | Code::Unimplemented) {
            *self.channel.lock().await = None;
        }
        if status.code() == Code::Unimplemented { Error::Unsupported } else { Error::Call(status) }
    }
}

fn encode(key: Key<'_>) -> lookup_request::Key {
    use lookup_request::Key as Field;
    match key {
        Key::Uid(uid) => Field::PodUid(uid.into()),
        Key::Name(namespace, name) => {
            Field::Name(NamespacedName { namespace: namespace.into(), name: name.into() })
        }
        Key::ContainerId(id) => Field::ContainerId(id.into()),
        Key::Pid(pid) | Key::NodePid(pid) => Field::Pid(pid.cast_signed()),
        Key::CgroupPath(path) => Field::CgroupPath(path.into()),
        Key::CgroupId(id) => Field::CgroupId(id),
        Key::Ip(ip) | Key::IpOrFormerOwner(ip) => Field::PodIp(ip.to_canonical().to_string()),
    }
}
