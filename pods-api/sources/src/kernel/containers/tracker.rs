//! Derives the events of containers from the changes of cgroups and pods. The work depends on what has
//! changed, and not on the number of containers. No I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_core::cgroup::first_process::FirstProcess;
use pods_api_core::pod::{CgroupId, ContainerId, PodUid, Record, Snapshot};
use pods_api_core::watch::ContainerChange;
use pods_api_proto::podsapi::v1::container_event::Type;
use pods_api_proto::podsapi::v1::{Container, ContainerEvent};

use super::namespace_checks::NamespaceChecks;
use crate::kernel::cgroups::{PodCgroup, PodCgroups};
use crate::kernel::view::KernelTables;

/// A change of a container's pod or cgroups causes a search for its first process, and its start is such a
/// change. In case none comes, further searches follow, with pauses that double from the first to the last.
const FIRST_RETRY: Duration = Duration::from_millis(160);
const LAST_RETRY: Duration = Duration::from_secs(6);
/// The most cgroups of a container in which its first process is searched. It is in one of the oldest.
const MAX_SEARCHED: usize = 16;

/// What the tracker reads from the machine.
pub(super) trait ContainerSource {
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
    /// The last search that was planned.
    retry: Option<PlannedSearch>,
    sent: Option<SentEvent>,
}

/// A further search for the first process of a container.
#[derive(Clone, Copy)]
struct PlannedSearch {
    due: Instant,
    /// The pause before it.
    pause: Duration,
}

/// The last event of a container.
#[derive(PartialEq)]
struct SentEvent {
    event: Arc<ContainerEvent>,
    /// A hash of the pod's labels. Selectors depend on them, so their change repeats the event.
    labels_hash: Option<u64>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum ProcessState {
    #[default]
    Unknown,
    Running(FirstProcess),
    Ended,
}

/// The order of the cgroups of a container. The first one gives the container its path.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum CgroupRank {
    Own,
    RemovedOwn,
    Nested,
}

impl CgroupRank {
    fn of(cgroup: &PodCgroup) -> Self {
        if cgroup.is_nested {
            Self::Nested
        } else if cgroup.released.is_some() {
            Self::RemovedOwn
        } else {
            Self::Own
        }
    }
}

impl ContainerTracker {
    /// Returns the changes of containers since the last call. The first call returns all containers.
    ///
    /// A change is `(id, Some(event))` for a new state of a container, or `(id, None)` if the tracker has
    /// forgotten the container, because none of its cgroups is in `tables` any more.
    pub(super) fn update(
        &mut self,
        tables: &KernelTables,
        pods: &Snapshot,
        changed_pods: &BTreeSet<PodUid>,
        facts: &impl ContainerSource,
        now: Instant,
    ) -> Vec<ContainerChange> {
        // Collect the containers that may have changed.
        let mut due = self.apply_cgroups(&tables.cgroups);
        for pod in changed_pods {
            self.add_containers_of(Some(pod), &mut due);
        }
        // The pod of some containers is not certain yet. Any changed pod may be theirs, so look at them, too.
        if !changed_pods.is_empty() {
            self.add_containers_of(None, &mut due);
        }
        self.take_due_retries(now, &mut due);
        self.check_namespaces(facts, now, &mut due);

        // Take each of them out of the tracker, compute its state, and put it back unless it is gone.
        let mut changes = Vec::new();
        for id in due {
            let Some(mut container) = self.containers.remove(&id) else { continue };
            self.by_pod.remove(&(container.pod.clone(), id.clone()));

            if let Some(event) = container.describe(&id, tables, pods, facts)
                && let Some(event) = container.record_if_new(event, pods, &self.hasher)
            {
                changes.push((id.clone(), Some(event)));
            }
            self.checks.set(&id, container.needs_namespace_checks(), now);

            if container.cgroups.is_empty() {
                changes.push((id, None));
            } else {
                self.put_back(id, container, now);
            }
        }
        changes
    }

    /// Adds the containers of a pod to `due`. `None` stands for those whose pod is not certain.
    fn add_containers_of(&self, pod: Option<&PodUid>, due: &mut BTreeSet<ContainerId>) {
        let first = (pod.cloned(), ContainerId::from(""));
        let of_pod = self.by_pod.range(first..).take_while(|(owner, _)| owner.as_ref() == pod);
        due.extend(of_pod.map(|(_, id)| id.clone()));
    }

    /// Moves the containers whose next search is due to `due`.
    fn take_due_retries(&mut self, now: Instant, due: &mut BTreeSet<ContainerId>) {
        while self.retries.first().is_some_and(|(at, _)| *at <= now) {
            if let Some((_, id)) = self.retries.pop_first() {
                due.insert(id);
            }
        }
    }

    /// Finds the containers whose first process has left one of its namespaces, or has ended, and adds them
    /// to `due`, the containers whose state is computed again.
    ///
    /// No event reports a change of namespaces. So `self.checks` chooses some containers at intervals, and
    /// this does nothing in between.
    fn check_namespaces(
        &mut self,
        facts: &impl ContainerSource,
        now: Instant,
        due: &mut BTreeSet<ContainerId>,
    ) {
        let process_of = |id: &ContainerId| self.containers.get(id)?.running_process();
        let is_privileged =
            |id: &ContainerId| process_of(id).is_some_and(|process| facts.is_privileged(process));
        for id in self.checks.take_due(now, is_privileged) {
            let has_stayed = process_of(&id).is_some_and(|process| facts.has_stayed(process));
            if !has_stayed {
                due.insert(id);
            }
        }
    }

    /// Tracks a container again that an update has taken out, and plans another search if it needs one.
    fn put_back(&mut self, id: ContainerId, mut container: TrackedContainer, now: Instant) {
        if let Some(at) = container.schedule_retry(now) {
            self.retries.insert((at, id.clone()));
        }
        self.by_pod.insert((container.pod.clone(), id.clone()));
        self.containers.insert(id, container);
    }

    /// When [`ContainerTracker::update`] is due although nothing has changed.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let next_retry = self.retries.first().map(|(at, _)| *at);
        [next_retry, self.checks.next_round()].into_iter().flatten().min()
    }

    /// Assigns the cgroups that differ in `newer` to their containers. Returns the containers whose cgroups
    /// have changed.
    fn apply_cgroups(&mut self, newer: &PodCgroups) -> BTreeSet<ContainerId> {
        let older = std::mem::replace(&mut self.cgroups, newer.clone());
        let mut changed = BTreeSet::new();
        for change in older.changes(newer) {
            if let Some(old) = change.old
                && let Some(id) = &old.container
            {
                if let Some(container) = self.containers.get_mut(id) {
                    container.cgroups.remove(&change.id);
                }
                changed.insert(id.clone());
            }
            if let Some(new) = change.new
                && let Some(id) = &new.container
            {
                self.containers.entry(id.clone()).or_default().cgroups.insert(change.id);
                changed.insert(id.clone());
            }
        }
        changed
    }
}

impl TrackedContainer {
    /// Computes the current state of the container `id` from its cgroups, and returns it as an event for
    /// watches. Stores the container's pod and first process in `self`.
    ///
    /// Returns `None` while it is not certain which pod the container belongs to.
    fn describe(
        &mut self,
        id: &ContainerId,
        tables: &KernelTables,
        pods: &Snapshot,
        facts: &impl ContainerSource,
    ) -> Option<ContainerEvent> {
        // IDs of cgroups only increase, so the oldest cgroup comes first.
        let mut cgroups: Vec<_> =
            self.cgroups.iter().filter_map(|id| Some((*id, &**tables.cgroups.get(*id)?))).collect();

        // A privileged container can give a cgroup of its own pod the name of another pod's container. So the
        // oldest cgroup determines the pod, and those of other pods do not count.
        if self.pod.is_none() {
            let (_, oldest) = cgroups.first()?;
            self.pod = facts.pod_of(oldest, pods);
        }
        let uid = self.pod.clone()?;
        cgroups.retain(|(_, cgroup)| facts.pod_of(cgroup, pods).is_none_or(|pod| pod == uid));
        let pod = pods.get_or_deleted(uid.as_str()).map(Arc::as_ref);

        // Put the container's own cgroup before the nested ones, which are below it.
        cgroups.sort_by_key(|(_, cgroup)| CgroupRank::of(cgroup));
        let existing_cgroups: Vec<_> = cgroups
            .iter()
            .map(|(_, cgroup)| *cgroup)
            .filter(|cgroup| cgroup.released.is_none())
            .take(MAX_SEARCHED)
            .collect();
        // The container exists as long as its own cgroup does. Nested cgroups prove nothing, because the
        // event of their removal can be missing.
        let container_exists = existing_cgroups.first().is_some_and(|cgroup| !cgroup.is_nested);
        self.process = if container_exists {
            self.read_process(id, &existing_cgroups, pod, facts)
        } else {
            ProcessState::Unknown
        };

        // Start from the last event, so that a removed container keeps the details that are no longer known.
        let mut event = self.sent.as_ref().map(|sent| ContainerEvent::clone(&sent.event)).unwrap_or_default();
        let was_removal_sent = !container_exists && event.r#type() == Type::Removed;
        event.set_type(if container_exists { Type::Updated } else { Type::Removed });

        let container = event.container.get_or_insert_default();
        set_names(container, id, &uid, pod);
        if !was_removal_sent {
            set_cgroups(container, &cgroups, tables);
        }
        set_process(container, self.running_process());
        Some(event)
    }

    /// Returns the new state of the first process of a container that exists. Searches `cgroups` if the
    /// process is unknown, and reads it again if it was running.
    fn read_process(
        &self,
        id: &ContainerId,
        cgroups: &[&PodCgroup],
        pod: Option<&Record>,
        facts: &impl ContainerSource,
    ) -> ProcessState {
        match self.process {
            ProcessState::Unknown => {
                let Some(process) = facts.find_process(cgroups) else { return ProcessState::Unknown };
                // The inode 0 stands for a namespace of the node, or for one that cannot be read.
                let [mount_namespace, ..] = process.namespaces;
                let has_own_mounts = mount_namespace != 0;
                // A process in the node's mount namespace belongs to the runtime, unless the pod's status
                // shows that the container already runs.
                let is_of_container =
                    has_own_mounts || pod.is_some_and(|pod| pod.view().shows_running(id.as_str()));
                if is_of_container { ProcessState::Running(process) } else { ProcessState::Unknown }
            }
            // An empty cgroup proves no end, because the process can have left it.
            ProcessState::Running(process) => match facts.read_again(&process) {
                Some(process) => ProcessState::Running(process),
                None => ProcessState::Ended,
            },
            ProcessState::Ended => ProcessState::Ended,
        }
    }

    /// Returns an event for sending, and remembers it, unless it repeats the last one that was sent.
    ///
    /// The label selectors of watches depend on the pod's labels. So if these have changed, even an equal
    /// event is sent again.
    fn record_if_new(
        &mut self,
        event: ContainerEvent,
        pods: &Snapshot,
        hasher: &RandomState,
    ) -> Option<Arc<ContainerEvent>> {
        let pod = self.pod.as_ref().and_then(|uid| pods.get_or_deleted(uid.as_str()));
        let labels_hash = pod.map(|pod| hasher.hash_one(pod.labels()));
        let new = SentEvent { event: Arc::new(event), labels_hash };
        if self.sent.as_ref() == Some(&new) {
            return None;
        }
        let event = new.event.clone();
        self.sent = Some(new);
        Some(event)
    }

    fn running_process(&self) -> Option<&FirstProcess> {
        match &self.process {
            ProcessState::Running(process) => Some(process),
            ProcessState::Unknown | ProcessState::Ended => None,
        }
    }

    /// Whether the first process runs, and may change its namespaces. The program of a sandbox only sleeps.
    fn needs_namespace_checks(&self) -> bool {
        let described = self.sent.as_ref().and_then(|sent| sent.event.container.as_ref());
        let is_sandbox = described.is_some_and(|container| container.sandbox);
        self.running_process().is_some() && !is_sandbox
    }

    /// Plans another search for the first process of a container that exists, if that process is still
    /// unknown. The pause doubles with each search, and the searches end when it would exceed [`LAST_RETRY`].
    ///
    /// Returns the time of the new search. Returns `None` if no search is needed, one is planned already, or
    /// the searches have ended.
    fn schedule_retry(&mut self, now: Instant) -> Option<Instant> {
        let event = &self.sent.as_ref()?.event;
        if self.process != ProcessState::Unknown || event.r#type() == Type::Removed {
            return None;
        }

        let pause = match self.retry {
            None => FIRST_RETRY,
            Some(planned) if now < planned.due => return None,
            Some(past) => 2 * past.pause,
        };
        if pause > LAST_RETRY {
            return None;
        }

        let due = now + pause;
        self.retry = Some(PlannedSearch { due, pause });
        Some(due)
    }
}

/// Sets the IDs of a container and its pod. Also sets its name and its image, if the pod has the container.
fn set_names(container: &mut Container, id: &ContainerId, uid: &PodUid, pod: Option<&Record>) {
    container.id = id.to_string();
    container.pod_uid = uid.to_string();

    let of_pod = pod.map(Record::containers).unwrap_or_default();
    if let Some(known) = of_pod.iter().find(|known| known.id == *id) {
        container.name = known.name.as_deref().unwrap_or_default().to_owned();
        container.sandbox = known.name.is_none();
        // The status can name a container that the runtime has already removed.
        if let Some(image) = &known.image {
            container.image = image.to_string();
        }
    }
}

/// Sets the path of the first cgroup and, in cgroup2, the IDs of all. Changes nothing if there is no cgroup.
fn set_cgroups(container: &mut Container, cgroups: &[(CgroupId, &PodCgroup)], tables: &KernelTables) {
    let Some((_, first)) = cgroups.first() else { return };
    container.cgroup_path = first.path.to_string();
    container.cgroup_ids =
        if tables.is_v2 { cgroups.iter().map(|(id, _)| id.0).collect() } else { Vec::new() };
}

/// Sets the PID and the namespaces. They are 0 without a running process.
fn set_process(container: &mut Container, process: Option<&FirstProcess>) {
    container.pid = process.map_or(0, |process| process.pid.as_raw());
    let [mount, network, pid] = process.map_or([0; 3], |process| process.namespaces);
    container.mount_namespace = mount;
    container.network_namespace = network;
    container.pid_namespace = pid;
}

#[cfg(test)]
mod tests;
