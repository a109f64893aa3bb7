//! A client of a container runtime's CRI: lists and statuses. Each call has a timeout.
//!
//! A [`CriClient`] is one connection and does not reconnect. After a reconnect everything has to be read
//! again, so the caller must notice that the connection ended. Runs on the `runtime` thread.

mod channel;
mod codec;
mod connect;
mod convert;
mod denial;
mod error;
mod first_process;
mod lists;
mod message;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_proto::runtime::v1 as cri;
use prost::Message;

use channel::Channel;
pub(super) use codec::subscribe;
pub use connect::default_sockets;
pub(super) use error::CriError;
pub use error::socket_setting;
use lists::{ContainerList, SandboxList, by_pod};
use pods_api_core::pod::status::{Container, RunState, RuntimePod, Sandbox};
use pods_api_core::pod::{ContainerId, PodUid, SandboxId};

/// The label with the pod's UID. The kubelet sets it on every sandbox and container.
const UID_LABEL: &str = "io.kubernetes.pod.uid";

/// A runtime's name and version, as it reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeVersion {
    /// The name, which is also the scheme of `containerID`: `containerd`, `cri-o`.
    pub name: String,
    /// The version.
    pub version: String,
}

/// The entries of one pod in the runtime's lists. A difference between two lists means that the pod has
/// changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ListedPod {
    /// The state of each sandbox.
    pub(super) sandboxes: BTreeMap<SandboxId, i32>,
    pub(super) containers: BTreeMap<ContainerId, ContainerEntry>,
}

/// What a list says about a container. Its status has neither the sandbox nor, in containerd, the image of
/// the spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerEntry {
    pub(super) sandbox: SandboxId,
    pub(super) state: i32,
    /// See [`Container::spec_image`].
    pub(super) spec_image: Option<Arc<str>>,
}

#[cfg(test)]
impl From<&Container> for ContainerEntry {
    fn from(container: &Container) -> Self {
        Self {
            sandbox: container.sandbox.clone(),
            state: container.state as i32,
            spec_image: container.spec_image.clone(),
        }
    }
}

impl ListedPod {
    /// The IDs of the pod's sandboxes and containers. The runtime uses each ID only once.
    pub(super) fn ids(&self) -> impl Iterator<Item = ContainerId> {
        let sandboxes = self.sandboxes.keys().map(|id| id.as_str().into());
        sandboxes.chain(self.containers.keys().cloned())
    }

    /// Whether a sandbox or container with this ID belongs to the pod.
    pub(super) fn contains(&self, id: &ContainerId) -> bool {
        self.containers.contains_key(id) || self.sandboxes.contains_key(id.as_str())
    }
}

/// What a read of a pod does not have to ask for.
#[derive(Debug)]
pub(super) struct KnownPod {
    pub(super) ids: ListedPod,
    /// When `ids` were last complete.
    pub(super) listed_at: Instant,
    /// The statuses that are still current.
    pub(super) sandboxes: Vec<Sandbox>,
    pub(super) containers: Vec<Container>,
}

impl KnownPod {
    pub(super) fn new(ids: ListedPod, listed_at: Instant) -> Self {
        Self { ids, listed_at, sandboxes: Vec::new(), containers: Vec::new() }
    }

    /// The IDs whose statuses the read asks for.
    pub(super) fn unread(&self) -> ListedPod {
        let mut unread = self.ids.clone();
        unread.sandboxes.retain(|id, _| self.sandboxes.iter().all(|it| it.id != *id));
        unread.containers.retain(|id, _| self.containers.iter().all(|it| it.id != *id));
        unread
    }

    /// Drops the kept sandboxes if one of the containers that were just read has ended. Returns their IDs, to
    /// read them.
    ///
    /// An exit can end a pod only in a ready sandbox: the kubelet also stops containers because their sandbox
    /// has died, and then starts the pod again.
    pub(super) fn take_outdated_sandboxes(&mut self, read: &[Container]) -> ListedPod {
        let mut outdated = ListedPod::default();
        if read.iter().any(|container| container.state == RunState::Exited) {
            let ready = cri::PodSandboxState::SandboxReady as i32;
            outdated.sandboxes.extend(self.sandboxes.drain(..).map(|sandbox| (sandbox.id, ready)));
        }
        outdated
    }

    /// Adds these statuses, and returns the result of the read.
    pub(super) fn complete(
        mut self,
        requested_at: Instant,
        (sandboxes, containers): (Vec<Sandbox>, Vec<Container>),
    ) -> (ListedPod, RuntimePod) {
        // Most pods have one of each, and `extend` would make room for four.
        self.sandboxes.reserve_exact(sandboxes.len());
        self.containers.reserve_exact(containers.len());
        self.sandboxes.extend(sandboxes);
        self.containers.extend(containers);
        let pod = RuntimePod::new(requested_at, self.sandboxes, self.containers);
        (self.ids, pod.with_ids_from(self.listed_at))
    }
}

/// An ID whose pod is unknown, and where to look for it.
pub(super) type Lookup = (ContainerId, LookupScope);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum LookupScope {
    Containers,
    /// Sandboxes first, because a container is usually known since its creation.
    All,
}

/// All pods that the runtime lists.
#[derive(Debug)]
pub(super) struct Listing {
    /// When the list was requested. Later changes may be missing.
    pub(super) requested_at: Instant,
    pub(super) pods: BTreeMap<PodUid, ListedPod>,
}

/// One connection to a runtime. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct CriClient {
    /// The connection, also for event streams.
    pub(super) channel: Channel,
    pub(super) socket: PathBuf,
    pub(super) version: RuntimeVersion,
    timeout: Duration,
}

impl CriClient {
    /// Connects to the runtime on a socket.
    pub(super) async fn connect(socket: &Path, timeout: Duration) -> Result<Self, CriError> {
        let channel = connect::open_channel(socket, timeout).await?;
        let request = cri::VersionRequest { version: "v1".to_owned() };
        let response = call(&channel, timeout, "Version", request).await;
        let response: cri::VersionResponse =
            response.map_err(|error| CriError::from_first_call(socket, error))?;
        let version = RuntimeVersion { name: response.runtime_name, version: response.runtime_version };
        Ok(Self { channel, socket: socket.to_owned(), version, timeout })
    }

    /// Returns a client of containerd that nobody answers, and the other end of its connection.
    #[cfg(test)]
    pub(super) async fn unanswered() -> (Self, tokio::net::UnixStream) {
        let (ours, theirs) = tokio::net::UnixStream::pair().unwrap();
        let channel = Channel::open(ours).await.unwrap();
        let version = RuntimeVersion { name: "containerd".to_owned(), version: "1.6.20".to_owned() };
        (Self { channel, socket: PathBuf::new(), version, timeout: Duration::from_secs(3600) }, theirs)
    }

    /// Lists the sandboxes and containers of all pods.
    pub(super) async fn list(&self) -> Result<Listing, CriError> {
        let requested_at = Instant::now();
        Ok(Listing { requested_at, pods: self.list_pods(BTreeMap::new()).await? })
    }

    /// Lists the sandboxes and containers of one pod.
    async fn list_pod(&self, uid: &PodUid) -> Result<ListedPod, CriError> {
        let selector = BTreeMap::from([(UID_LABEL.to_owned(), uid.to_string())]);
        // A runtime that ignores the filters returns other pods too.
        Ok(self.list_pods(selector).await?.remove(uid).unwrap_or_default())
    }

    /// Finds a container or sandbox, and its pod. Returns `None` if the runtime does not have the ID, or if
    /// it belongs to no pod.
    ///
    /// Uses lists that are filtered by the ID. A status call for an ID that does not exist yet would add an
    /// error to the runtime's log.
    pub(super) async fn find_pod_of(
        &self,
        (id, scope): &Lookup,
    ) -> Result<Option<(PodUid, ListedPod)>, CriError> {
        let find_owner = |sandboxes, containers| {
            by_pod(&sandboxes, &containers).into_iter().find(|(_, pod)| pod.contains(id))
        };

        if *scope == LookupScope::All {
            let filter = cri::PodSandboxFilter { id: id.to_string(), ..Default::default() };
            let sandboxes = self.list_sandboxes(filter).await?;
            if let Some(found) = find_owner(sandboxes, ContainerList::default()) {
                return Ok(Some(found));
            }
        }

        let filter = cri::ContainerFilter { id: id.to_string(), ..Default::default() };
        let containers = self.list_containers(filter).await?;
        Ok(find_owner(SandboxList::default(), containers))
    }

    async fn list_pods(
        &self,
        label_selector: BTreeMap<String, String>,
    ) -> Result<BTreeMap<PodUid, ListedPod>, CriError> {
        let sandbox_filter =
            cri::PodSandboxFilter { label_selector: label_selector.clone(), ..Default::default() };
        let container_filter = cri::ContainerFilter { label_selector, ..Default::default() };
        let (sandboxes, containers) =
            tokio::try_join!(self.list_sandboxes(sandbox_filter), self.list_containers(container_filter))?;
        Ok(by_pod(&sandboxes, &containers))
    }

    async fn list_sandboxes(&self, filter: cri::PodSandboxFilter) -> Result<SandboxList, CriError> {
        let request = cri::ListPodSandboxRequest { filter: Some(filter) };
        call(&self.channel, self.timeout, "ListPodSandbox", request).await
    }

    async fn list_containers(&self, filter: cri::ContainerFilter) -> Result<ContainerList, CriError> {
        let request = cri::ListContainersRequest { filter: Some(filter) };
        call(&self.channel, self.timeout, "ListContainers", request).await
    }

    /// Reads the statuses of a pod's sandboxes and containers. Returns their IDs, and the pod.
    ///
    /// `known` has the IDs, and the statuses from an earlier read that need not be read again. Without it,
    /// this lists the IDs first.
    ///
    /// Skips sandboxes and containers that have been removed since. Any other error fails the whole read, so
    /// that a pod never gets a status from which containers are missing.
    pub(super) async fn read(
        &self,
        uid: &PodUid,
        known: Option<KnownPod>,
    ) -> Result<(ListedPod, RuntimePod), CriError> {
        let requested_at = Instant::now();
        let mut known = match known {
            Some(known) => known,
            None => KnownPod::new(self.list_pod(uid).await?, requested_at),
        };

        let mut unread = known.unread();
        let containers = self.read_containers(&unread).await?;

        // If one of these containers has exited, the known statuses of the sandboxes are read again, too: the
        // container may have been stopped because its sandbox has died. Sandboxes are read last, so one that
        // the result shows as ready was still ready after each exit in the result.
        let outdated = known.take_outdated_sandboxes(&containers);
        unread.sandboxes.extend(outdated.sandboxes);
        let sandboxes = self.read_sandboxes(&unread).await?;
        Ok(known.complete(requested_at, (sandboxes, containers)))
    }

    async fn read_sandboxes(&self, listed: &ListedPod) -> Result<Vec<Sandbox>, CriError> {
        let mut sandboxes = Vec::new();
        for id in listed.sandboxes.keys() {
            let verbose = self.version.name == first_process::CRI_O;
            let request = cri::PodSandboxStatusRequest { pod_sandbox_id: id.to_string(), verbose };
            let response: Result<cri::PodSandboxStatusResponse, _> =
                call(&self.channel, self.timeout, "PodSandboxStatus", request).await;
            let Some(status) = if_found(response)?.and_then(first_process::with_handler) else { continue };
            sandboxes.push(convert::sandbox(status));
        }
        Ok(sandboxes)
    }

    async fn read_containers(&self, listed: &ListedPod) -> Result<Vec<Container>, CriError> {
        let mut containers = Vec::new();
        for (id, entry) in &listed.containers {
            let request = cri::ContainerStatusRequest { container_id: id.to_string(), verbose: false };
            let response: Result<cri::ContainerStatusResponse, _> =
                call(&self.channel, self.timeout, "ContainerStatus", request).await;
            let Some(status) = if_found(response)?.and_then(|response| response.status) else { continue };
            let message = message::termination_message(&status, self.timeout).await;
            let container = convert::container(status, entry.sandbox.clone(), message);
            containers.push(Container { spec_image: entry.spec_image.clone(), ..container });
        }
        Ok(containers)
    }
}

/// Calls a method, and waits for its response, but not longer than `timeout`.
async fn call<T: Message + Default + 'static>(
    channel: &Channel,
    timeout: Duration,
    call: &'static str,
    request: impl Message + 'static,
) -> Result<T, CriError> {
    match tokio::time::timeout(timeout, codec::call(channel, call, request)).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(CriError::Call { call, source: Box::new(status) }),
        Err(_) => Err(CriError::Timeout { call, timeout }),
    }
}

/// Returns `None` if the runtime does not have the sandbox or container.
fn if_found<T>(response: Result<T, CriError>) -> Result<Option<T>, CriError> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}
