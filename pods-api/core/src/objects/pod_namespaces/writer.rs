//! Makes the reads that the [`Decider`] asks for, and publishes its verdicts. Runs on the control thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::sizing::memory::ListLimit;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use pods_api_process::blocking::Blocking;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep_until, timeout};

use super::PodNamespaces;
use super::decider::{Answer, Decider, Evidence, Read};
use super::saved::SavedVerdicts;
use super::schedule::not_before;
use crate::apiserver::{ApiResource, ApiServerError, ApiUser, Collection, HealthMonitor, Requests};
use crate::objects::cached::SYSTEM_NAMESPACE;
use crate::objects::follow::{RESTORE_TIMEOUT, collection};
use crate::objects::{CachedObjects, ClusterObject, ClusterObjects};
use crate::pod::{ArcCell, ClusterFacts, Namespace, PodFeed, PodUid, Snapshot};

/// The API server's flow control can queue a request for 15 s before it answers.
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// Where the pods and the answers come from.
pub struct PodSources {
    pub pods: Arc<ArcCell<Snapshot>>,
    pub facts: Receiver<ClusterFacts>,
    pub api_server: Arc<HealthMonitor>,
    /// The checksum of the CA certificates in the newest credentials.
    pub authorities: Arc<ArcCell<u32>>,
    /// It applies to an answer, and to the saved verdicts.
    pub limit: ListLimit,
}

/// The one writer of the verdicts. Its owner calls [`VerdictWriter::restore`], and then
/// [`VerdictWriter::update`] after each [`VerdictWriter::until_due`] and each change of the pods.
pub(crate) struct VerdictWriter<'a> {
    objects: &'a ClusterObjects,
    sources: PodSources,
    cached: Receiver<CachedObjects>,
    collection: Arc<Collection<Arc<ClusterObject>>>,
    decider: Decider,
    /// `None` once the saved verdicts have been read. Until then, no save may replace them.
    loading: Option<BoxFuture<'a, Option<SavedVerdicts>>>,
    reads: FuturesUnordered<BoxFuture<'a, FinishedRead>>,
    finished: Option<FinishedRead>,
    /// As it was at the last update.
    feed: FeedState,
}

/// The state of the source of pods.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct FeedState {
    feed: PodFeed,
    /// How often the source has tried to connect.
    attempts: u64,
}

struct FinishedRead {
    read: Read,
    result: Result<Answer, ApiServerError>,
}

impl<'a> VerdictWriter<'a> {
    pub(crate) fn new(objects: &'a ClusterObjects, sources: PodSources) -> Self {
        let cached = objects.namespaces.subscribe();
        let limit = sources.limit.clone();
        let loading = objects.pod_namespaces.file.as_ref().map(|file| {
            let budget = limit.budget();
            file.access(Blocking::Other, move |directory, _| SavedVerdicts::load(directory, budget)).boxed()
        });
        Self {
            objects,
            sources,
            collection: collection(ApiResource::Namespaces, ApiUser::Own, None, limit, cached.clone()).into(),
            cached,
            decider: Decider::default(),
            loading,
            reads: FuturesUnordered::new(),
            finished: None,
            feed: FeedState::default(),
        }
    }

    /// Reads the saved verdicts. If the disk hangs, returns without them, and they are added later.
    pub(crate) async fn restore(&mut self) {
        if let Ok(saved) = timeout(RESTORE_TIMEOUT, loaded(&mut self.loading)).await {
            self.decider.restore(saved);
        }
    }

    /// Drives the reads, and returns when there is something to decide. It is cancel safe.
    pub(crate) async fn until_due(&mut self) {
        let list_deadline = self.cached.borrow().start_deadline();
        let due = self.decider.next_due().map(|due| not_before(due, list_deadline));
        let is_loading = self.loading.is_some();
        tokio::select! {
            Some(finished) = self.reads.next() => self.finished = Some(finished),
            saved = loaded(&mut self.loading), if is_loading => self.decider.restore(saved),
            Ok(()) = self.cached.changed() => {}
            Ok(()) = self.sources.facts.changed() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
        }
    }

    /// Looks at these pods and at all else that has changed, starts the reads that are due, and publishes the
    /// verdicts. Returns the pods that have another one, or `None` if nothing has changed.
    pub(crate) fn update(&mut self, changed_pods: Vec<PodUid>) -> Option<Vec<PodUid>> {
        let shared = &self.objects.pod_namespaces;
        let now = Instant::now();
        let facts = self.sources.facts.borrow_and_update();
        let watched = facts.watched_epoch(*self.sources.authorities.load_full());
        let feed = FeedState { feed: facts.feed, attempts: facts.attempts };
        drop(facts);
        if feed != self.feed && feed.feed == PodFeed::Current {
            self.decider.retry_now(now);
        }
        self.feed = feed;

        let cached = self.cached.borrow_and_update();
        let pods = self.sources.pods.load_full();
        let evidence = Evidence { cached: &cached, pods: &pods, watched, now };
        self.decider.update(evidence, changed_pods);

        let problem = self.finished.take().and_then(|FinishedRead { read, result }| match result {
            Ok(answer) => self.decider.finish_read(read, &answer, evidence).err().map(|it| it.to_string()),
            Err(error) => {
                self.decider.fail_read(read, error.retry_after(), now);
                Some(error.describe_unconfirmed())
            }
        });
        report(shared, problem, self.decider.has_waiting_pods());

        // The first list can make all reads needless. Clients wait for it anyway.
        let awaits_list = cached.start_deadline().is_some();
        while !awaits_list && let Some(read) = self.decider.start_read(evidence) {
            let request =
                request(self.objects, self.sources.api_server.clone(), self.collection.clone(), read);
            self.reads.push(request.boxed());
        }

        let (verdicts, decided) = self.decider.take_changes()?;
        shared.verdicts.store(Arc::new(verdicts));
        if let (Some(file), None) = (&shared.file, &self.loading) {
            file.mark_changed();
        }
        Some(decided)
    }
}

/// Waits for the saved verdicts, and then clears `loading`. It is cancel safe.
async fn loaded(loading: &mut Option<BoxFuture<'_, Option<SavedVerdicts>>>) -> SavedVerdicts {
    let Some(load) = loading else { return SavedVerdicts::default() };
    let saved = load.await;
    *loading = None;
    saved.unwrap_or_default()
}

/// Publishes why a read has failed, for as long as pods wait. Logs only the first of several failures.
fn report(shared: &PodNamespaces, problem: Option<String>, has_waiting_pods: bool) {
    let had_problem = shared.problem.load().is_some();
    match problem {
        _ if !has_waiting_pods && had_problem => shared.problem.store(Arc::new(None)),
        Some(problem) if has_waiting_pods => {
            if !had_problem {
                tracing::warn!("the namespaces of new pods are not known yet: {problem}");
            }
            shared.problem.store(Arc::new(Some(problem)));
        }
        _ => {}
    }
}

async fn request(
    objects: &ClusterObjects,
    api_server: Arc<HealthMonitor>,
    collection: Arc<Collection<Arc<ClusterObject>>>,
    read: Read,
) -> FinishedRead {
    let answer = timeout(READ_TIMEOUT, answer(objects, &api_server, &collection, &read.name)).await;
    FinishedRead { read, result: answer.unwrap_or(Err(ApiServerError::Timeout(READ_TIMEOUT))) }
}

/// Reads a namespace, and finds out which cluster has answered.
async fn answer(
    objects: &ClusterObjects,
    api_server: &HealthMonitor,
    collection: &Collection<Arc<ClusterObject>>,
    name: &Namespace,
) -> Result<Answer, ApiServerError> {
    // Each read takes the newest credentials, because a pod from the kubelet is of the kubelet's cluster.
    let api = Requests::connect(&api_server.client).await?;
    let latest = async |name: &str| {
        objects.pod_namespaces.reads.fetch_add(1, Ordering::Relaxed);
        collection.latest(&api, name).await.map(|(namespace, _)| namespace)
    };
    let namespace = latest(name.as_str()).await?.filter(|namespace| *namespace.name == *name.as_str());

    // No two clusters have the same UID, so a namespace that the cache has is of the cache's cluster.
    let cached_cluster = {
        let cached = objects.namespaces.borrow();
        let both = cached.objects.get(name.as_str()).zip(namespace.as_ref());
        let is_cached = both.is_some_and(|(known, read)| known.identity() == read.identity());
        is_cached.then(|| cached.cluster_uid().cloned())
    };
    let cluster = match cached_cluster {
        Some(cluster) => cluster,
        None => {
            let system = latest(SYSTEM_NAMESPACE).await?.filter(|it| &*it.name == SYSTEM_NAMESPACE);
            system.map(|system| system.identity().uid)
        }
    };
    Ok(Answer { namespace, cluster })
}
