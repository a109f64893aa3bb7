//! The reading side of a cache of containers.

mod changes;
mod event_queue;
mod origin;
mod resolver;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use tokio::sync::watch;

pub use self::changes::{ContainerChange, ContainerChanges};
pub use self::event_queue::EventQueue;
pub use self::origin::Origin;
use self::resolver::Resolver;
use self::store::{ContainerStore, NamespaceKind, StoredContainer};
pub(crate) use self::writer::StoreWriter;
use crate::entry::without_scheme;
use crate::pod::image_in_spec;
use crate::{Cache, Client, Container, Error, Options, Pod, cache};

/// Finds containers and their pods by the keys that the kernel has. Clones share them. The methods that begin
/// with `by` allocate nothing.
///
/// A cgroup ID and a container ID are found for at least a minute after the container's removal. The kernel
/// reuses the inodes of namespaces, so these are found only while the container's first process runs, and not
/// while the cache is stale.
///
/// A removed container is found only while the cache still has its pod. If a process leaves its namespace,
/// the server notices that within 30 seconds, or within two for a privileged container.
#[derive(Debug, Clone)]
pub struct ContainerCache {
    pods: Cache,
    /// The task writes it. Readers of changes take theirs from it.
    store: Arc<RwLock<ContainerStore>>,
    /// The task sends why the cache is stale, also after each change. It ends when the last receiver is
    /// dropped.
    problem: watch::Receiver<Option<Error>>,
    /// The task and the resolver notify waiting events of new containers and answers.
    changed: watch::Sender<()>,
    /// `None` in a fake cache.
    resolver: Option<Arc<Resolver>>,
    /// Keeps the channel open in a fake cache, which has no task.
    _sender: Option<watch::Sender<Option<Error>>>,
}

/// What a key identifies.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ContainerMatch {
    /// The pod.
    pub pod: Arc<Pod>,
    /// The container or sandbox. `None` if the key identifies only the pod.
    pub container: Option<Arc<Container>>,
    /// Whether the container's cgroup no longer exists.
    pub is_removed: bool,
}

impl ContainerMatch {
    /// The container's image, as the pod's spec names it. `None` for a sandbox, and until the container has
    /// its name.
    ///
    /// After `kubectl set image`, the old container keeps its image, if the runtime reports it. containerd 2
    /// and some builds of 1.7 do. containerd 1.6 does not, so there each container has the image that is in
    /// the spec now.
    pub fn image(&self) -> Option<&str> {
        let container = self.container.as_ref()?;
        if container.image.is_empty() {
            image_in_spec(&self.pod, &container.name)
        } else {
            Some(&container.image)
        }
    }
}

impl ContainerCache {
    /// Starts a cache, which follows the server until all its clones and streams are dropped. It ignores the
    /// namespace and the labels of the options, and their fields are those of the pods. It is empty at first:
    /// see [`wait_for_sync`](Self::wait_for_sync).
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn start(options: Options) -> Self {
        let options = options.namespace("").labels("");
        let (cache, writer) = Self::without_task(Cache::start(options.clone()));
        let resolver = Some(Arc::new(Resolver::start(Client::new(options.clone()), cache.changed.clone())));
        tokio::spawn(async move {
            tokio::select! {
                () = writer.problem.closed() => {}
                () = writer.follow(&options) => {}
            }
        });
        Self { resolver, _sender: None, ..cache }
    }

    pub(crate) fn without_task(pods: Cache) -> (Self, StoreWriter) {
        let (sender, problem) = watch::channel(Some(Error::NotSynced));
        let writer =
            StoreWriter { store: Arc::default(), problem: sender.clone(), changed: watch::Sender::new(()) };
        let store = writer.store.clone();
        let changed = writer.changed.clone();
        (Self { pods, store, problem, changed, resolver: None, _sender: Some(sender) }, writer)
    }

    /// The cache of pods that this one uses.
    pub fn pods(&self) -> &Cache {
        &self.pods
    }

    /// Like [`Cache::wait_for_sync`], for the containers and the pods.
    ///
    /// # Errors
    ///
    /// Returns why the cache is stale, for example [`Error::NoContainers`].
    pub async fn wait_for_sync(&self, timeout: Duration) -> Result<(), Error> {
        let start = Instant::now();
        cache::wait_for_sync(self.problem.clone(), timeout).await?;
        self.pods.wait_for_sync(timeout.saturating_sub(start.elapsed())).await
    }

    /// Like [`Cache::stale`], for the containers and the pods.
    pub fn stale(&self) -> Option<Error> {
        cache::stale(&self.problem).or_else(|| self.pods.stale())
    }

    /// Returns the containers and sandboxes in the order of their IDs, without removed ones.
    pub fn list(&self) -> Vec<Arc<Container>> {
        self.read().list().collect()
    }

    /// Like [`list`](Self::list), for the pod with this UID.
    pub fn containers_of(&self, pod_uid: &str) -> Vec<Arc<Container>> {
        self.read().of_pod(pod_uid).cloned().collect()
    }

    /// Returns a stream with [`ContainerChange::Updated`] for each container, and then with the changes.
    ///
    /// Each running container has its PID, for agents that enter its namespaces.
    pub fn changes(&self) -> ContainerChanges {
        ContainerChanges::new(self.clone())
    }

    /// Finds a container by a result of `bpf_get_current_cgroup_id`. An event can arrive before its
    /// container, so a tracer uses an [`EventQueue`] instead.
    pub fn by_cgroup_id(&self, id: u64) -> Option<ContainerMatch> {
        self.with_pod(self.read().by_cgroup(id)?, false)
    }

    /// Finds a container by its ID, or by at least the first 12 digits. Accepts a scheme such as
    /// `containerd://`.
    pub fn by_id(&self, id: &str) -> Option<ContainerMatch> {
        self.with_pod(self.read().by_prefix(without_scheme(id))?, false)
    }

    /// Finds a container by the inode number of its mount namespace.
    ///
    /// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode
    /// at once, so an event that is read late can find a wrong pod. Prefer the cgroup ID.
    pub fn by_mount_namespace(&self, inode: u64) -> Option<ContainerMatch> {
        self.by_namespace(NamespaceKind::Mount, inode)
    }

    /// Finds a pod by the inode number of its network namespace. That of the node finds nothing.
    ///
    /// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode
    /// at once, so an event that is read late can find a wrong pod. Prefer the pod IP: see [`Cache::by_ip`].
    pub fn by_network_namespace(&self, inode: u64) -> Option<ContainerMatch> {
        self.by_namespace(NamespaceKind::Network, inode)
    }

    /// Finds a container by the inode number of its PID namespace, or only the pod if containers can share
    /// it. That of the node finds nothing.
    ///
    /// The key describes the present. A short container mostly never gets it, and the kernel reuses an inode
    /// at once, so an event that is read late can find a wrong pod. Prefer the cgroup ID.
    pub fn by_pid_namespace(&self, inode: u64) -> Option<ContainerMatch> {
        self.by_namespace(NamespaceKind::Pid, inode)
    }

    fn by_namespace(&self, kind: NamespaceKind, inode: u64) -> Option<ContainerMatch> {
        if self.problem.has_changed().is_err() || self.problem.borrow().is_some() {
            return None;
        }
        self.read().by_namespace(kind, inode).and_then(|(member, is_shared)| self.with_pod(member, is_shared))
    }

    fn with_pod(&self, stored: &StoredContainer, is_shared: bool) -> Option<ContainerMatch> {
        Some(ContainerMatch {
            pod: self.pods.by_uid(&stored.container.pod_uid)?.pod,
            container: (!is_shared).then(|| stored.container.clone()),
            is_removed: stored.is_removed,
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, ContainerStore> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }
}
