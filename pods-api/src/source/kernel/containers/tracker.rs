//! Derives the events of containers from the changes of cgroups and pods. The work depends on what has changed, and not on
//! the number of containers. No I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_proto::podsapi::v1::ContainerEvent;
use pods_api_proto::podsapi::v1::container_event::Type;

use super::first_process::FirstProcess;
use super::namespace_checks::NamespaceChecks;
use crate::pod::{CgroupId, ContainerId, PodUid, Record, Snapshot};
use crate::source::kernel::cgroups::{PodCgroup, PodCgroups};
use crate::source::kernel::view::KernelTables;
use crate::watch::ContainerChange;

/// A change of a container's pod or cgroups causes a search for its first process, and its start is such a change. In case
/// none comes, further searches follow, with pauses that double from the first to the last.
const FIRST_RETRY: Duration = Duration::from_millis(160);
const LAST_RETRY: Duration = Duration::from_secs(6);
/// The most cgroups of a container in which its first process is searched. It is in one of the oldest.
const MAX_SEARCHED: usize = 16;

/// What the tracker reads from the machine.
pub(super) trait ContainerFacts {
    /// The pod of a cgroup. `None` if it is not certain.
    fn pod_of(&self, cgroup: &PodCgroup, pods: &Snapshot) -> Option<PodUid>;
    /// See [`FirstProcess::find`].
    fn find_process(&self, cgroups: &[&PodCgroup]) -> Option<FirstProcess>;
    /// See [`FirstProcess::read_again`].
    fn read_again(&self, process: &FirstProcess) -> Option<FirstProcess>;
    /// See [`FirstProcess::has_stayed`].
    fn has_stayed(&self, process: &FirstProcess) -> bool;
    /// See [`FirstProcess::is_privileged`].
    fn is_privileged(&self, process: &FirstProcess) -> bool;
}

#[derive(Default)]
pub(super) struct ContainerTracker {
    /// The cgroups at the last update.
    cgroups: PodCgroups,
    containers: BTreeMap<ContainerId, TrackedContainer>,
    /// The containers of each pod, and under `None` those whose pod is not certain.
    by_pod: BTreeSet<(Option<PodUid>, ContainerId)>,
    retries: BTreeSet<(Instant, ContainerId)>,
    checks: NamespaceChecks,
    hasher: RandomState,
}

#[derive(Default)]
struct TrackedContainer {
    cgroups: BTreeSet<CgroupId>,
    pod: Option<PodUid>,
    process: ProcessState,
    /// When the next search is due, and the pause before it.
    retry: Option<(Instant, Duration)>,
    /// The last event, and a hash of the pod's labels. Selectors depend on them, so their change repeats the event.
    sent: Option<(Arc<ContainerEvent>, Option<u64>)>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    #[default]
    Unknown,
    Running(FirstProcess),
    Ended,
}

impl ContainerTracker {
    /// Returns what has changed since the last call. The first call returns all containers.
    pub(super) fn update(
        &mut self,
        tables: &KernelTables,
        pods: &Snapshot,
        changed_pods: &BTreeSet<PodUid>,
        facts: &impl ContainerFacts,
        now: Instant,
    ) -> Vec<ContainerChange> {
        let mut due = self.apply_cgroups(&tables.cgroups);
        for pod in changed_pods.iter().cloned().map(Some).chain((!changed_pods.is_empty()).then_some(None)) {
            let of_pod =
                self.by_pod.range((pod.clone(), ContainerId::from(""))..).take_while(|(of, _)| *of == pod);
            due.extend(of_pod.map(|(_, id)| id.clone()));
        }
        while self.retries.first().is_some_and(|(at, _)| *at <= now) {
            due.extend(self.retries.pop_first().map(|(_, id)| id));
        }
        let process = |id: &ContainerId| match &self.containers.get(id)?.process {
            ProcessState::Running(process) => Some(process),
            _ => None,
        };
        let checked = self.checks.take_due(now, |id| process(id).is_some_and(|it| facts.is_privileged(it)));
        due.extend(checked.into_iter().filter(|id| !process(id).is_some_and(|it| facts.has_stayed(it))));
        let mut changes = Vec::new();
        for id in due {
            let Some(mut container) = self.containers.remove(&id) else { continue };
            self.by_pod.remove(&(container.pod.clone(), id.clone()));
            let event = container.describe(&id, tables, pods, facts);
            let pod = container.pod.as_ref().and_then(|uid| pods.get_or_deleted(uid.as_str()));
            let sent =
                event.map(|event| (Arc::new(event), pod.map(|pod| self.hasher.hash_one(pod.labels()))));
            if let Some((event, _)) = sent.as_ref().filter(|_| sent != container.sent) {
                changes.push((id.clone(), Some(event.clone())));
                container.sent = sent;
            }
            // The program of a sandbox only sleeps.
            let is_sandbox =
                container.sent.iter().flat_map(|(event, _)| &event.container).any(|it| it.sandbox);
            self.checks.set(&id, matches!(container.process, ProcessState::Running(_)) && !is_sandbox, now);
            if container.cgroups.is_empty() {
                changes.push((id, None));
                continue;
            }
            self.retries.extend(container.schedule_retry(now).map(|at| (at, id.clone())));
            self.by_pod.insert((container.pod.clone(), id.clone()));
            self.containers.insert(id, container);
        }
        changes
    }

    /// When [`ContainerTracker::update`] is due although nothing has changed.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.retries.first().map(|(at, _)| *at).into_iter().chain(self.checks.next_round()).min()
    }

    /// Returns the containers whose cgroups have changed.
    fn apply_cgroups(&mut self, newer: &PodCgroups) -> BTreeSet<ContainerId> {
        let mut changed = BTreeSet::new();
        for (cgroup, entries) in std::mem::replace(&mut self.cgroups, newer.clone()).changes(newer) {
            let [old, new] = entries.map(|entry| entry?.container.clone());
            if let Some(container) = old.as_ref().and_then(|id| self.containers.get_mut(id)) {
                container.cgroups.remove(&cgroup);
            }
            if let Some(id) = &new {
                self.containers.entry(id.clone()).or_default().cgroups.insert(cgroup);
            }
            changed.extend(old.into_iter().chain(new));
        }
        changed
    }
}

impl TrackedContainer {
    /// Returns the current state as an event. `None` if there is nothing to report yet.
    fn describe(
        &mut self,
        id: &ContainerId,
        tables: &KernelTables,
        pods: &Snapshot,
        facts: &impl ContainerFacts,
    ) -> Option<ContainerEvent> {
        let mut cgroups: Vec<_> =
            self.cgroups.iter().filter_map(|id| Some((*id, &**tables.cgroups.get(*id)?))).collect();
        // A privileged container can give a cgroup of its own pod the name of another pod's container.
        self.pod = self.pod.take().or_else(|| facts.pod_of(cgroups.first()?.1, pods));
        let uid = self.pod.clone()?;
        cgroups.retain(|(_, cgroup)| facts.pod_of(cgroup, pods).is_none_or(|pod| pod == uid));
        cgroups.sort_by_key(|(_, cgroup)| (cgroup.is_nested, cgroup.released.is_some() && !cgroup.is_nested));
        let existing = cgroups.iter().map(|(_, cgroup)| *cgroup).filter(|cgroup| cgroup.released.is_none());
        let existing: Vec<_> = existing.take(MAX_SEARCHED).collect();
        // The removal of a nested cgroup can lack its event.
        let own = existing.first().filter(|cgroup| !cgroup.is_nested);
        let pod = pods.get_or_deleted(uid.as_str()).map(Arc::as_ref);
        self.process = match (self.process, own) {
            (_, None) => ProcessState::Unknown,
            // An empty cgroup proves no end, because the process can have left it.
            (ProcessState::Running(process), _) => {
                facts.read_again(&process).map_or(ProcessState::Ended, ProcessState::Running)
            }
            // Until the container runs, a process in the node's mount namespace belongs to the runtime.
            (ProcessState::Unknown, _) => facts
                .find_process(&existing)
                .filter(|process| {
                    process.namespaces[0] != 0 || pod.is_some_and(|pod| pod.view().shows_running(id.as_str()))
                })
                .map_or(ProcessState::Unknown, ProcessState::Running),
            (ended, _) => ended,
        };

        // What is no longer known of a removed container stays as it was.
        let mut event = self.sent.as_ref().map(|(event, _)| ContainerEvent::clone(event)).unwrap_or_default();
        let was_removed = event.r#type() == Type::Removed;
        event.set_type(if own.is_some() { Type::Updated } else { Type::Removed });
        let container = event.container.get_or_insert_default();
        (container.id, container.pod_uid) = (id.to_string(), uid.to_string());
        if let Some((_, first)) = cgroups.first().filter(|_| own.is_some() || !was_removed) {
            container.cgroup_path = first.path.to_string();
            container.cgroup_ids = cgroups.iter().filter(|_| tables.is_v2).map(|(id, _)| id.0).collect();
        }
        if let Some(known) =
            pod.map(Record::containers).unwrap_or_default().iter().find(|known| known.id == *id)
        {
            (container.name, container.sandbox) =
                (known.name.as_deref().unwrap_or_default().to_owned(), known.name.is_none());
        }
        (container.pid, [container.mount_namespace, container.network_namespace, container.pid_namespace]) =
            match self.process {
                ProcessState::Running(process) => (process.pid.as_raw(), process.namespaces),
                _ => (0, [0; 3]),
            };
        Some(event)
    }

    /// Returns the time of another search, if the process is unknown and none is planned.
    fn schedule_retry(&mut self, now: Instant) -> Option<Instant> {
        let event = &self.sent.as_ref()?.0;
        if self.process != ProcessState::Unknown || event.r#type() == Type::Removed {
            return None;
        }
        let pause = self.retry.map_or(Some(FIRST_RETRY), |(due, pause)| (due <= now).then_some(2 * pause));
        pause.filter(|pause| *pause <= LAST_RETRY).map(|pause| self.retry.insert((now + pause, pause)).0)
    }
}

#[cfg(test)]
mod tests;
