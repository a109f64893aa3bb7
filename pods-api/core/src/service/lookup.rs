//! Looks up the pod of a UID, name, IP address, container, process or cgroup in one snapshot.
//!
//! UIDs, names and IP addresses are fields of a pod. The other keys lead to a [`PodLocation`], which names
//! the pod. A pod that the caller may not see is treated as if it did not exist.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use pods_api_wire::Mask;

use super::lookup_key::LookupKey;
use super::refusal::Refusal;
use crate::access::Grant;
use crate::pod::{
    CgroupId, ContainerId, Locate, Located, Now, PodLocation, PodUid, Record, Revision, Snapshot, Tombstone,
    UNKNOWN_CGROUP,
};

/// How many candidates an error message names.
const MAX_CANDIDATES: usize = 3;

/// A pod that a lookup has found.
#[derive(Debug, Clone)]
pub struct FoundPod {
    /// The whole pod, for a protocol that has its own encoding. It must apply the same fields.
    pub record: Arc<Record>,
    /// The encoded pod, with the fields that the caller requested and may see.
    pub pod: Bytes,
    /// The container that the key identifies. `None` if it identifies none, or if the caller may not see its
    /// ID.
    pub container_id: Option<ContainerId>,
    /// The name of that container, if a source has reported it.
    pub container_name: Option<Arc<str>>,
    /// The ID of the container or sandbox, if only the kernel shows it so far. The runtime will probably
    /// report it soon.
    pub unreported_id: Option<ContainerId>,
    /// Whether the pod has been deleted. This is then its last state.
    pub is_deleted: bool,
    /// Whether the key is an address that the pod no longer has.
    pub is_address_released: bool,
    /// The revision of the snapshot.
    pub revision: Revision,
}

/// Why a lookup has found nothing.
#[derive(Debug)]
pub(super) enum LookupError {
    /// The pod may still appear.
    NotYet(Refusal),
    /// Waiting does not help.
    Final(Refusal),
}

/// A search in one snapshot.
pub(super) struct Search<'a> {
    pub(super) pods: &'a Snapshot,
    pub(super) locate: &'a dyn Locate,
    /// Whether the runtime reports the sandboxes of pods.
    pub(super) has_sandboxes: bool,
    pub(super) grant: &'a Grant,
    /// The fields to return, of those that `grant` shows.
    pub(super) fields: &'a Mask,
    /// Whether a lookup by UID, name or address returns deleted pods. By address, it then also returns
    /// finished pods.
    pub(super) finds_ended: bool,
    /// How long a finished or deleted pod is found by the address that it has released.
    pub(super) released_for: Duration,
}

impl Search<'_> {
    /// Finds the pod that has this key, among those that the caller may see.
    pub(super) fn find(&self, key: &LookupKey) -> Result<FoundPod, LookupError> {
        let deleted = self.pods.tombstones();
        match key {
            LookupKey::Uid(uid) => self.find_by_field(key, self.pods.get(uid), deleted.get(uid)),
            LookupKey::Name(namespace, name) => {
                self.find_by_field(key, self.pods.by_name(namespace, name), deleted.by_name(namespace, name))
            }
            LookupKey::Ip(ip) | LookupKey::IpOrFormerOwner(ip) => self.find_by_address(key, *ip),
            LookupKey::Container(prefix) => self.find_located(key, self.find_container(prefix)?),
            LookupKey::Process(pid) | LookupKey::NodeProcess(pid) => {
                self.find_located(key, self.locate.process(*pid, self.pods))
            }
            LookupKey::CgroupPath(path) => self.find_located(key, self.locate.cgroup_path(path, self.pods)),
            LookupKey::Cgroup(id) => self.find_cgroup(key, *id),
        }
    }

    /// Returns the pod to which a container, a process or a cgroup path leads, or why there is none.
    fn find_located(&self, key: &LookupKey, located: Located) -> Result<FoundPod, LookupError> {
        match located {
            Located::Found(location) => self.find_location(key, &location),
            // The reason can describe processes and cgroups outside of the namespaces that this caller may
            // see.
            _ if !self.sees_all_namespaces() => Err(not_yet(format!("{} not found", key.subject()))),
            Located::Host(reason) if key.is_process() => Err(LookupError::NotYet(Refusal::OfHost(reason))),
            Located::Host(reason) => Err(LookupError::Final(Refusal::OfHost(reason))),
            Located::NotYet(reason) => Err(not_yet(reason)),
            Located::Never(reason) => Err(never(reason)),
        }
    }

    /// Like [`Search::find`], but never reads `/proc`: before Linux 6.8, that waits while a container starts.
    pub(super) fn find_at_once(&self, key: &LookupKey) -> Option<Result<FoundPod, LookupError>> {
        match key {
            LookupKey::Process(pid) | LookupKey::NodeProcess(pid) => {
                let location = self.locate.recorded_process(*pid, self.pods)?;
                Some(self.find_location(key, &location))
            }
            _ => Some(self.find(key)),
        }
    }

    /// Finds the pod of a cgroup ID. Unless the cgroup is certainly in no pod that the caller may see, the
    /// message of a failure begins with [`UNKNOWN_CGROUP`].
    fn find_cgroup(&self, key: &LookupKey, id: CgroupId) -> Result<FoundPod, LookupError> {
        // A cgroup never changes its pod. One of a hidden pod and one of the host must get the same answer.
        let hidden = || never(format!("{} not found", key.subject()));
        let pod_unknown = || not_yet(format!("{UNKNOWN_CGROUP} {id}: no source has its pod"));
        match self.locate.cgroup(id, self.pods) {
            Located::Found(location) => match self.record(&location.pod) {
                Some(pod) if self.may_see(pod) => self.find_location(key, &location),
                Some(_) => Err(hidden()),
                None => Err(pod_unknown()),
            },
            Located::Host(_) if !self.sees_all_namespaces() => Err(hidden()),
            Located::Host(reason) => Err(LookupError::Final(Refusal::OfHost(reason))),
            Located::Never(reason) => {
                let may_see_reason = reason.starts_with(UNKNOWN_CGROUP) || self.sees_all_namespaces();
                if may_see_reason { Err(never(reason)) } else { Err(hidden()) }
            }
            Located::NotYet(reason) if reason.starts_with(UNKNOWN_CGROUP) => Err(not_yet(reason)),
            Located::NotYet(_) => Err(pod_unknown()),
        }
    }

    /// Finds a pod by its UID or name. Prefers pods that exist, then those that do not terminate, then the
    /// newest.
    fn find_by_field<'a>(
        &self,
        key: &LookupKey,
        pods: impl IntoIterator<Item = &'a Arc<Record>>,
        deleted: impl IntoIterator<Item = &'a Tombstone>,
    ) -> Result<FoundPod, LookupError> {
        let visible = pods.into_iter().filter(|record| self.may_see(record));
        let best =
            visible.max_by_key(|record| (record.view().deletion_timestamp.is_none(), record.revision()));
        if let Some(record) = best {
            return Ok(self.found_pod(record, None, false));
        }

        let deleted =
            deleted.into_iter().filter(|tombstone| self.finds_ended && self.may_see(&tombstone.record));
        match deleted.max_by_key(|tombstone| tombstone.deleted) {
            Some(tombstone) => Ok(self.found_pod(&tombstone.record, None, true)),
            None => Err(not_yet(format!("{} not found{}", key.subject(), key.advice()))),
        }
    }

    /// Finds the pod that has an address, or else the last one that had it recently.
    ///
    /// The status of a pod that has finished or lost its sandbox still shows its address, but the next pod
    /// can have it.
    fn find_by_address(&self, key: &LookupKey, ip: IpAddr) -> Result<FoundPod, LookupError> {
        let pods = || self.pods.by_ip(ip).filter(|record| self.may_see(record));
        let mut active = Vec::new();
        let mut terminating = Vec::new();
        let mut finished = Vec::new();
        for pod in pods() {
            let view = pod.view();
            // The node and its processes have this address, too.
            if view.host_network {
                return Err(LookupError::Final(self.shared_address(ip, &pods().collect::<Vec<_>>())));
            }
            if view.is_finished() || view.has_lost_sandbox() {
                finished.push(pod);
            } else if view.deletion_timestamp.is_some() {
                terminating.push(pod);
            } else {
                active.push(pod);
            }
        }

        // A pod that terminates can have released its address, too.
        let owners = if active.is_empty() { terminating } else { active };
        match owners[..] {
            [] => {
                self.last_owner(ip, finished).ok_or_else(|| not_yet(format!("{} not found", key.subject())))
            }
            [owner] => Ok(self.found_pod(owner, None, false)),
            _ => Err(LookupError::Final(self.shared_address(ip, &owners))),
        }
    }

    /// Returns the pod that has released an address last, among the `finished` pods with this address and the
    /// deleted ones. `None` if none has done so recently, or if this search ignores pods that have ended.
    fn last_owner(&self, ip: IpAddr, finished: Vec<&Arc<Record>>) -> Option<FoundPod> {
        if !self.finds_ended {
            return None;
        }
        let tombstones = self.pods.tombstones().by_ip(ip);
        let tombstones = tombstones.filter(|it| it.left.elapsed() < self.released_for).map(|it| &it.record);
        let deleted = tombstones.filter(|record| self.may_see(record) && !record.view().host_network);
        // Each pod, and whether it is deleted.
        let ended = finished.into_iter().map(|pod| (pod, false)).chain(deleted.map(|pod| (pod, true)));

        // Ignore pods that finished long ago. A later pod with this address may be deleted and forgotten by
        // now.
        let now = Now::read().unix_seconds;
        let oldest = now.saturating_sub_unsigned(self.released_for.as_secs());
        let released_at = |pod: &Record| {
            let view = pod.view();
            if view.is_finished() {
                view.last_exit_time()
            } else if view.has_lost_sandbox() && view.deletion_timestamp.is_none() {
                // The time is unknown, so every other pod that had the address comes first.
                Some(oldest)
            } else {
                Some(now)
            }
        };

        let recent = ended.filter(|(pod, _)| released_at(pod).is_some_and(|time| time >= oldest));
        let (pod, is_deleted) = recent.max_by_key(|(pod, _)| (released_at(pod), pod.revision()))?;
        Some(FoundPod { is_address_released: true, ..self.found_pod(pod, None, is_deleted) })
    }

    /// Finds the one container or sandbox whose ID is `prefix` or begins with it. Also searches the cgroups,
    /// because a new container has one before any source reports it.
    fn find_container(&self, prefix: &str) -> Result<Located, LookupError> {
        // One more than a message names, to know whether there are more.
        let limit = MAX_CANDIDATES + 1;
        let reported = self.pods.by_container_prefix(prefix).map(|(id, pod)| (id.clone(), pod.clone()));
        let mut found: BTreeMap<ContainerId, PodUid> =
            reported.filter(|(_, pod)| self.may_see_uid(pod)).take(limit).collect();
        for location in self.locate.containers(prefix, limit, self.pods) {
            if let Some(id) = location.container
                && self.may_see_uid(&location.pod)
            {
                found.entry(id).or_insert(location.pod);
            }
        }

        let is_ambiguous = found.len() > 1 && !found.contains_key(prefix);
        if is_ambiguous {
            return Err(LookupError::Final(self.ambiguous(prefix, &found)));
        }
        // A complete ID sorts before longer ones that begin with it.
        match found.pop_first() {
            Some((id, pod)) => Ok(Located::Found(PodLocation { pod, container: Some(id) })),
            None => Ok(Located::NotYet(format!("container {prefix} not found"))),
        }
    }

    /// Returns the pod at a location, if a source has reported it.
    fn find_location(&self, key: &LookupKey, location: &PodLocation) -> Result<FoundPod, LookupError> {
        let container = location.container.as_ref();
        if let Some(record) = self.pods.get(location.pod.as_str()).filter(|record| self.may_see(record)) {
            return Ok(self.found_pod(record, container, false));
        }
        let tombstone = self.pods.tombstones().get(location.pod.as_str());
        if let Some(tombstone) = tombstone.filter(|tombstone| self.may_see(&tombstone.record)) {
            return Ok(self.found_pod(&tombstone.record, container, true));
        }

        let mut message = format!("{} not found", key.subject());
        if self.sees_all_namespaces() {
            message = format!(
                "{message}: the pod with UID {} has left this node some time ago, or no source has reported it yet",
                location.pod
            );
        }
        Err(not_yet(message))
    }

    fn sees_all_namespaces(&self) -> bool {
        self.grant.namespaces.is_none()
    }

    fn may_see(&self, record: &Record) -> bool {
        self.grant.shows_namespace(record.namespace())
    }

    /// Whether the caller may see a pod. If no source has reported the pod, its namespace is unknown.
    fn may_see_uid(&self, pod: &PodUid) -> bool {
        match self.record(pod) {
            Some(record) => self.may_see(record),
            None => self.sees_all_namespaces(),
        }
    }

    fn record(&self, pod: &PodUid) -> Option<&Arc<Record>> {
        self.pods.get_or_deleted(pod.as_str())
    }

    fn may_see_names(&self) -> bool {
        self.grant.require_visible(["metadata.namespace", "metadata.name"]).is_ok()
    }

    fn shared_address(&self, ip: IpAddr, pods: &[&Arc<Record>]) -> Refusal {
        let mut message = match pods.len() {
            1 => format!("a pod shares the address {ip} with the node"),
            count => format!("{count} pods share the address {ip}"),
        };
        if pods.iter().any(|pod| pod.view().host_network) {
            message.push_str(" (host network)");
        }
        if self.may_see_names() {
            let names = pods.iter().map(|pod| format!("{}/{}", pod.namespace(), pod.name()));
            message = format!("{message}: {}", join_first(names, pods.len()));
        }
        Refusal::Ambiguous(format!("{message}; look up a pod by name, UID or process"))
    }

    fn ambiguous(&self, prefix: &str, found: &BTreeMap<ContainerId, PodUid>) -> Refusal {
        let may_see_names = self.may_see_names();
        let candidates = found.iter().map(|(id, pod)| match self.record(pod).filter(|_| may_see_names) {
            Some(record) => format!("{id} ({}/{})", record.namespace(), record.name()),
            None => id.to_string(),
        });
        let candidates = join_first(candidates, found.len());
        Refusal::Ambiguous(format!(
            "container ID {prefix:?} is ambiguous: {candidates}; give more characters"
        ))
    }

    /// Describes a pod, and the `container` or sandbox that has led to it, as far as the caller may see them.
    fn found_pod(&self, record: &Arc<Record>, container: Option<&ContainerId>, is_deleted: bool) -> FoundPod {
        let reported = container.and_then(|id| record.containers().iter().find(|known| known.id == *id));
        // A sandbox is not a container of the pod. The runtime creates it first. So while the pod has no
        // known ID, assume that an unknown one is the sandbox.
        let is_sandbox = match reported {
            Some(reported) => reported.name.is_none(),
            None => self.has_sandboxes && record.containers().is_empty(),
        };
        // This includes an assumed sandbox: on a busy node, the first container can start before the runtime
        // is read.
        let is_unreported = reported.is_none() && !is_deleted && self.has_sandboxes;

        let may_see = |field| self.grant.require_visible([field]).is_ok();
        let may_see_id = may_see("status.containerStatuses.containerID");
        // Callers get the name even if they request no status, but not if their rule hides it.
        let may_see_name = may_see_id && may_see("status.containerStatuses.name");

        FoundPod {
            record: record.clone(),
            pod: record.projection(self.fields),
            container_id: if may_see_id && !is_sandbox { container.cloned() } else { None },
            container_name: if may_see_name { reported.and_then(|it| it.name.clone()) } else { None },
            unreported_id: if may_see_name && is_unreported { container.cloned() } else { None },
            is_deleted,
            is_address_released: false,
            revision: self.pods.revision(),
        }
    }
}

fn not_yet(message: String) -> LookupError {
    LookupError::NotYet(Refusal::NotFound(message))
}

fn never(message: String) -> LookupError {
    LookupError::Final(Refusal::NotFound(message))
}

/// Joins the first texts, with `…` if there are more. `count` is the number of texts.
fn join_first(texts: impl Iterator<Item = String>, count: usize) -> String {
    let shown: Vec<_> = texts.take(MAX_CANDIDATES).collect();
    let more = if count > MAX_CANDIDATES { ", …" } else { "" };
    format!("{}{more}", shown.join(", "))
}

#[cfg(test)]
mod tests;
