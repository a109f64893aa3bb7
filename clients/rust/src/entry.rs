//! One state of a pod in the store, and the keys by which it is found.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use crate::k8s::io::api::core::v1::ContainerStatus;
use crate::{Match, Pod, addresses};

/// How long a released address and a removed container are still found.
pub(crate) const RETENTION: Duration = Duration::from_secs(60);
/// Tools print at least this many digits of a container's ID.
pub(crate) const SHORT_ID: usize = 12;
/// How many containers an entry remembers after they have left the pod's status.
const MAX_FORMER_CONTAINERS: usize = 32;

/// The number in the next resource version. All caches count it up, so that no two states have the same
/// version. It guards no other data.
static NEXT_VERSION: AtomicU64 = AtomicU64::new(1);

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) pod: Arc<Pod>,
    pub(crate) containers: Vec<Container>,
    /// The store sets it when the pod leaves the node.
    pub(crate) deleted_at: OnceLock<Instant>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Container {
    pub(crate) id: Arc<str>,
    pub(crate) name: Arc<str>,
    /// How often the container had restarted before it got this ID, if that is known.
    pub(crate) run: Option<u32>,
}

/// How far a pod is from its deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Deleted,
    Terminating,
    Active,
}

impl Entry {
    /// Notes the containers in the status, and the newest of the former ones. `old` is the pod's last state.
    pub(crate) fn new(pod: Arc<Pod>, old: Option<&Entry>) -> Self {
        let former = old.map_or(&[][..], |old| &old.containers);
        let mut containers = Vec::<Container>::new();
        for status in statuses(&pod) {
            let last = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
            let run = u32::try_from(status.restart_count()).ok();
            let last_run =
                if status.container_id().is_empty() { None } else { run.and_then(|run| run.checked_sub(1)) };
            for (id, run) in
                [(status.container_id(), run), (last.map_or("", |last| last.container_id()), last_run)]
            {
                let id = without_scheme(id);
                if id.is_empty() || containers.iter().any(|container| *container.id == *id) {
                    continue;
                }
                // The kubelet also raises the count when it loses a container, so the first one that was seen
                // with an ID stays.
                let seen = former.iter().find(|former| *former.id == *id).and_then(|former| former.run);
                containers.push(Container { id: id.into(), name: status.name().into(), run: seen.or(run) });
            }
        }
        let former =
            former.iter().filter(|former| containers.iter().all(|container| container.id != former.id));
        containers.extend(former.take(MAX_FORMER_CONTAINERS).cloned().collect::<Vec<_>>());
        Self { pod, containers, deleted_at: OnceLock::new() }
    }

    /// Gives `pod` the resource version of this entry. Returns whether both are then equal.
    pub(crate) fn lend_version(&self, pod: &mut Arc<Pod>) -> bool {
        set_version(pod, self.pod.metadata.as_ref().and_then(|metadata| metadata.resource_version.clone()));
        self.pod == *pod
    }

    /// How long ago the pod has given up its addresses. `None` if it still has them.
    pub(crate) fn released_for(&self, now: Instant) -> Option<Duration> {
        if !addresses::is_finished(&self.pod) {
            // When a sandbox was lost is unknown, so every other pod that had the address comes first.
            return self
                .deleted_at
                .get()
                .map(|deleted| now - *deleted)
                .or(addresses::lacks_sandbox(&self.pod).then_some(RETENTION));
        }
        let ends = statuses(&self.pod).filter_map(|status| {
            status.state.as_ref()?.terminated.as_ref()?.finished_at?.seconds?.try_into().ok()
        });
        let end = Duration::from_secs(ends.max().unwrap_or(0));
        Some(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(end))
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted_at.get().is_some()
    }

    pub(crate) fn is_expired(&self, retention: Duration, now: Instant) -> bool {
        self.deleted_at.get().is_some_and(|deleted| now - *deleted > retention)
    }

    pub(crate) fn rank(&self) -> Rank {
        match &self.pod.metadata {
            _ if self.is_deleted() => Rank::Deleted,
            Some(metadata) if metadata.deletion_timestamp.is_some() => Rank::Terminating,
            _ => Rank::Active,
        }
    }

    /// Of pods with the same key, the highest is found. Of deleted ones, that is the one that has left last.
    pub(crate) fn preference(&self) -> (Rank, Option<Instant>) {
        (self.rank(), self.deleted_at.get().copied())
    }

    pub(crate) fn to_match(&self) -> Match {
        Match { is_deleted: self.is_deleted(), ..Match::new(self.pod.clone()) }
    }
}

/// Gives a pod a resource version that is no number. An API server rejects it, whereas it would take a pod
/// without a version for an unconditional update.
pub(crate) fn set_next_version(pod: &mut Arc<Pod>) {
    set_version(pod, Some(format!("pods-api-{}", NEXT_VERSION.fetch_add(1, Ordering::Relaxed))));
}

fn set_version(pod: &mut Arc<Pod>, version: Option<String>) {
    Arc::make_mut(pod).metadata.get_or_insert_default().resource_version = version;
}

/// The time of tokio's clock, which a test can pause.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

pub(crate) fn without_scheme(id: &str) -> &str {
    id.split_once("://").map_or(id, |(_, id)| id)
}

pub(crate) fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|status| {
        [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses]
    });
    lists.flatten()
}
