//! The reading side of a cache: its indexes, its health, and the streams of its changes.

use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use tokio::sync::watch;

use crate::changes::ChangeQueue;
use crate::entry::now;
use crate::writer::{CacheWriter, SharedState};
use crate::{Change, Error, Index, LogPath, Match, Options, Pod, PodExt as _, Status, Watch, metadata};

/// Keeps the pods of the node in memory. Clones share them.
///
/// While the server is unreachable, the cache keeps its pods, and connects again with a backoff. Then it gets
/// the changes that it has missed, or replaces all pods in one step. It logs a warning with `tracing` when it
/// becomes stale.
///
/// The methods that find one object allocate nothing. They also find deleted pods, by default for two
/// minutes: see [`Options::keep_deleted`].
///
/// Each state of a pod has its own resource version, such as `pods-api-17`. Compare versions only for
/// equality, and only within one process. No API server accepts them, so to change a pod, use a patch. A
/// pod that is unchanged after a restart of the server keeps its version.
#[derive(Debug, Clone)]
pub struct Cache {
    pub(crate) state: Arc<SharedState>,
    /// The task sends why the cache is stale. It ends when the last receiver is dropped.
    problem: watch::Receiver<Option<Error>>,
    /// Keeps that channel open in a fake cache, which has no task.
    _sender: Option<watch::Sender<Option<Error>>>,
}

/// A stream of the changes of a [`Cache`], which can be ahead of it. It never ends.
///
/// A slow reader delays nobody else, and holds at most one change for each pod. So it skips states that are
/// over, and pods that have come and gone in the meantime. A [`Watch`] has every event.
///
/// Of the changes that wait for a reader, those that release a pod IP come first, in their own order. One
/// change can release an IP and take another, so remove an IP from a table only if that pod still holds it
/// there. See [`PodExt::held_ips`](crate::PodExt::held_ips).
///
/// With [`Options::with_namespaces`], a reader gets a new pod after its namespace. The pod waits for at most
/// a second, and not while the namespaces are stale. It delays no other pod. If it is deleted meanwhile, the
/// reader gets both changes. If its namespace comes later, the reader gets a change in which only the
/// resource version differs.
#[derive(Debug)]
#[must_use]
pub struct Changes {
    cache: Cache,
    number: u64,
}

impl Cache {
    /// Starts a cache, which follows the server until all its clones and streams are dropped. It is empty at
    /// first: see [`wait_for_sync`](Self::wait_for_sync). Start one cache for the whole agent.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn start(options: Options) -> Self {
        let (cache, writer) = Self::without_task(&options);
        let events =
            Watch::new(options.clone().with_fields_of_cache()).with_hidden_fields().with_deleted_pods();
        tokio::spawn(async move {
            tokio::select! {
                () = writer.problem.closed() => {}
                () = writer.follow(events) => {}
                () = metadata::follow(&writer.state, &options), if options.has_namespaces || options.has_node => {}
                () = writer.state.end_waits(), if options.has_namespaces => {}
            }
        });
        Self { _sender: None, ..cache }
    }

    pub(crate) fn without_task(options: &Options) -> (Self, CacheWriter) {
        let (sender, problem) = watch::channel(Some(Error::NotSynced));
        let writer = CacheWriter { state: Arc::new(SharedState::new(options)), problem: sender.clone() };
        (Self { state: writer.state.clone(), problem, _sender: Some(sender) }, writer)
    }

    /// Waits until the cache is not stale.
    ///
    /// If the options ask for namespaces or the Node, also waits until the server has sent them, or has said
    /// why it does not. That is no error here, because the pods work without them: see
    /// [`metadata_stale`](Self::metadata_stale).
    ///
    /// # Errors
    ///
    /// Returns why the cache is stale: after `timeout`, or at once after a [refusal](Error::is_refusal).
    pub async fn wait_for_sync(&self, timeout: Duration) -> Result<(), Error> {
        let start = tokio::time::Instant::now();
        wait_for_sync(self.problem.clone(), timeout).await?;
        let first_answer = self.state.read().store.metadata.first_answer.subscribe();
        wait_for_sync(first_answer, timeout.saturating_sub(start.elapsed())).await
    }

    /// Returns `None` while the cache follows the server, and otherwise the reason why it does not. A server
    /// that hangs is noticed within 30 seconds.
    pub fn stale(&self) -> Option<Error> {
        stale(&self.problem)
    }

    /// Returns the reason if the task of the cache has ended.
    pub(crate) fn ended(&self) -> Option<Error> {
        self.problem.has_changed().err().and_then(|_| self.stale())
    }

    /// Checks that the agent's access rule shows the fields that an index needs. Call it after
    /// [`wait_for_sync`](Self::wait_for_sync).
    ///
    /// # Errors
    ///
    /// [`Error::HiddenFields`] names the missing fields. The index then finds nothing, because it could find
    /// a wrong pod.
    pub fn check_index(&self, index: Index) -> Result<(), Error> {
        self.state.read().store.check_index(index)
    }

    /// Returns the pods of the node in the order of their UIDs, without deleted ones.
    pub fn list(&self) -> Vec<Arc<Pod>> {
        self.state.read().store.pods().collect()
    }

    /// Finds a pod by its UID.
    pub fn by_uid(&self, uid: &str) -> Option<Match> {
        self.state.read().store.by_uid(uid, now())
    }

    /// Finds a pod by its name. Prefers a pod that is not deleted, and then one that does not terminate.
    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Match> {
        self.state.read().store.by_name(namespace, name, now())
    }

    /// Finds a pod and its container by the whole ID, with or without a scheme such as `containerd://`.
    ///
    /// Also finds the last 32 former containers that the cache has seen in each pod. A
    /// [`ContainerCache`](crate::ContainerCache) also finds sandboxes.
    ///
    /// A pod's status has only the last two runs of a container, so the cache knows no earlier ones from
    /// before its start. For the first 12 digits of an ID, use
    /// [`ContainerCache::by_id`](crate::ContainerCache::by_id).
    pub fn by_container_id(&self, id: &str) -> Option<Match> {
        self.state.read().store.by_container_id(id, now())
    }

    /// Returns the pod that has an address now. Use it to decide who a caller is. Allocates nothing if it
    /// succeeds. If a terminating pod and another one both show the address, the other one is the owner.
    ///
    /// A cache is a moment behind the server, and needs up to 30 seconds to notice a server that hangs. A
    /// credential broker that must not lag calls [`Client::lookup`](crate::Client::lookup).
    ///
    /// # Errors
    ///
    /// [`Error::Stale`], [`Error::AddressReleased`], [`Error::AddressShared`], [`Error::NoOwner`] or
    /// [`Error::HiddenFields`].
    pub fn owner_of_ip(&self, ip: IpAddr) -> Result<Arc<Pod>, Error> {
        // The writer changes the problem only under this lock.
        let state = self.state.read();
        match self.stale() {
            Some(reason) => Err(Error::Stale(reason.into())),
            None => state.store.owner_of_ip(ip, now()),
        }
    }

    /// Finds the pod of a packet, which can be a late one. Prefers the pod that has the address, and of those
    /// one that does not terminate. If no pod has it, finds the last one that has released it within a minute.
    /// Also answers while the cache is stale, so to decide who a caller is, use
    /// [`owner_of_ip`](Self::owner_of_ip).
    ///
    /// Finds nothing if the address does not identify one pod. That is always so for pods on the host's
    /// network.
    pub fn by_ip(&self, ip: IpAddr) -> Option<Match> {
        self.state.read().store.by_ip(ip, now())
    }

    /// Finds the pod and the container that have written a log. The path is that of a file below
    /// `/var/log/pods`, also a rotated one, or of a link in `/var/log/containers`. These directories can be
    /// mounted anywhere. Reads no file.
    ///
    /// The match has the ID of the run that has written the file, if the cache has seen that run in the pod's
    /// status. Only the name of a container of which the cache has no ID at all is allocated.
    ///
    /// There is one exception: the kubelet can begin to count a container's logs from zero again, as in a new
    /// sandbox. The path of a file can then give the ID of another run, and only that of a link gives the
    /// right one.
    ///
    /// The container ID depends on the form of the path:
    ///
    /// - `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/2.log`, also rotated, as in `2.log.20270105-131800.gz`,
    ///   gives that of the run with the restart count 2. It is `None` if the cache has not seen that run.
    /// - `/var/log/containers/POD_NAMESPACE_CONTAINER-ID.log` gives the one in the file name. If the cache
    ///   has not seen it, no pod is found.
    /// - For such a link whose name the kubelet has cut at 255 bytes, it is `None`, unless 12 digits are
    ///   left. If the name fits several pods, none is found.
    ///
    /// # Examples
    ///
    /// A log shipper finds the container and the tenant of a log:
    ///
    /// ```
    /// use pods_api_client::fake::{self, PodBuilder};
    /// use pods_api_client::{Cache, ObjectMetadata, PodExt as _};
    ///
    /// fn describe(pods: &Cache, path: &str) -> Option<String> {
    ///     let found = pods.by_log_path(path)?;
    ///     let container = found.container_name.as_deref()?;
    ///     let (kind, workload) = found.pod.workload();
    ///     let tenant = match pods.namespace_of(&found.pod) {
    ///         Ok(namespace) => namespace.labels.get("tenant").map_or("none", String::as_str).to_owned(),
    ///         Err(not_known) => not_known.to_string(),
    ///     };
    ///     Some(format!("{kind}/{workload}, container {container}, tenant {tenant}"))
    /// }
    ///
    /// // On a node, this is `Cache::start(Options::default().with_namespaces())`.
    /// let (pods, writer) = fake::cache([PodBuilder::new("shop", "web").uid("1").build()]);
    /// let path = "/var/log/pods/shop_web_1/main/0.log";
    /// assert!(describe(&pods, path).unwrap().contains("tenant not known"));
    ///
    /// let labels = [("tenant".into(), "a".into())].into();
    /// writer.put_namespace(ObjectMetadata { name: "shop".into(), labels, ..Default::default() });
    /// assert_eq!(describe(&pods, path).unwrap(), "Pod/web, container main, tenant a");
    /// ```
    pub fn by_log_path(&self, path: &str) -> Option<Match> {
        let log = LogPath::parse(path)?;
        self.state.read().store.by_log_path(log, now())
    }

    /// Returns a stream with [`Change::Added`] for each pod, and then with the changes.
    pub fn changes(&self) -> Changes {
        let mut state = self.state.write();
        let mut queue = ChangeQueue::default();
        for pod in state.store.pods().filter(|pod| state.waiting.get(pod.uid()).is_none()) {
            queue.push(Change::Added(pod));
        }
        if state.has_synced {
            state.waiting.end_initial_pods(&mut queue);
        }
        queue.set_problem(self.stale().as_ref());
        let number = state.next_number;
        state.next_number += 1;
        state.queues.insert(number, queue);
        Changes { cache: self.clone(), number }
    }
}

impl Changes {
    /// Waits for the next change. It is cancel safe.
    ///
    /// # Errors
    ///
    /// Returns each [refusal](Error::is_refusal). If a later attempt of the cache succeeds, the changes
    /// continue.
    pub async fn recv(&mut self) -> Result<Change, Error> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Waits for the next of the initial pods, and returns `None` once the reader has had them all. It is
    /// cancel safe.
    ///
    /// The initial pods are those that the cache had when the stream was created, or else those of its first
    /// sync. After them, an agent can remove what it has stored about any other pod, and continue with
    /// [`recv`](Self::recv). While an initial pod waits for its namespace, this also returns the changes of
    /// other pods.
    ///
    /// # Errors
    ///
    /// Returns each [refusal](Error::is_refusal).
    pub async fn recv_initial(&mut self) -> Result<Option<Change>, Error> {
        poll_fn(|context| {
            self.with_queue(|queue| {
                if queue.has_synced() { Poll::Ready(Ok(None)) } else { queue.poll(context).map_ok(Some) }
            })
        })
        .await
    }

    fn poll(&self, context: &Context<'_>) -> Poll<Result<Change, Error>> {
        self.with_queue(|queue| queue.poll(context))
    }

    fn with_queue<T>(&self, read: impl FnOnce(&mut ChangeQueue) -> T) -> T {
        read(self.cache.state.write().queues.get_mut(&self.number).expect("each reader has a queue"))
    }
}

impl Stream for Changes {
    type Item = Result<Change, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(context).map(Some)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.cache.state.write().queues.remove(&self.number);
    }
}

/// Waits until the task of a cache reports no problem, or a refusal.
pub(crate) async fn wait_for_sync(
    mut problem: watch::Receiver<Option<Error>>,
    timeout: Duration,
) -> Result<(), Error> {
    let decided = problem.wait_for(|problem| problem.as_ref().is_none_or(Error::is_refusal));
    let decided =
        tokio::time::timeout(timeout, decided).await.ok().and_then(|problem| Some(problem.ok()?.clone()));
    decided.unwrap_or_else(|| stale(&problem)).map_or(Ok(()), Err)
}

/// Returns the problem that the task of a cache has reported.
pub(crate) fn stale(problem: &watch::Receiver<Option<Error>>) -> Option<Error> {
    match problem.has_changed() {
        Ok(_) => problem.borrow().clone(),
        Err(_) => Some(Error::Call(Status::cancelled("the tokio runtime of the cache has ended"))),
    }
}
