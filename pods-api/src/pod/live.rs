//! Combines the pods of the sources with their state in the container runtime.
//!
//! The runtime's state of a pod is a trait object, so this module does not depend on a container runtime. When the
//! source or the runtime reports a change, the trait object derives the pod's status from the newest state of both. A
//! pod that has left its source stays until its containers have ended.
//!
//! A node can have several runtimes, and the server may have reached the wrong one. So until the runtime has had one of
//! the sources' pods, it does not contradict the kubelet's containers.
//!
//! The store's thread owns this state.

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::container::ContainerRef;
use super::id::PodUid;
use super::kubelet_identity::KubeletIdentity;
use super::record::Record;
use super::reported::{ReportedStatus, names_container, status_of};
use super::update::SourcePod;
use super::writer::Now;
use crate::wire::varint::{last_field, valid_fields, values_of};
use crate::wire::{DecodeError, PodEdit, PodView, number};

/// The default of `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;

/// The state of one pod in the container runtime.
pub trait LiveStatus: Debug + Send + Sync {
    /// Derives the pod's status, as an encoded PodStatus. `None` if that is not possible: the pod then keeps the status
    /// that the kubelet reported. Must not depend on labels, nor on annotations other than that of static pods.
    fn status(&self, inputs: &LiveInputs<'_>) -> Option<Bytes>;

    /// Whether a sandbox or container of the pod may still run. The pod is served until none does.
    fn is_running(&self) -> bool;

    /// Whether the kubelet's status is newer than this state, and has a running container that this state lacks.
    /// [`LiveStatus::status`] then requests another read of the runtime.
    fn has_missed_start(&self, _: &ReportedStatus) -> bool {
        false
    }

    /// The pod's containers and sandboxes in the runtime.
    fn containers(&self) -> Vec<ContainerRef> {
        Vec::new()
    }

    /// The identity that the kubelet gave to a static pod.
    fn kubelet_identity(&self) -> Option<&KubeletIdentity> {
        None
    }
}

/// What a status is derived from, apart from the state in the runtime.
#[derive(Debug, Clone, Copy)]
pub struct LiveInputs<'a> {
    /// The encoded Pod of the source.
    pub pod: &'a [u8],
    /// The status that the kubelet reported, if a source has it. Also the last such status while the pod is leaving, or
    /// if [`LiveStatus::has_missed_start`].
    pub base: Option<&'a ReportedStatus>,
    /// The last status that the kubelet reported, even if its source no longer has the pod. Only the kubelet knows the
    /// results of probes.
    pub last_base: Option<&'a ReportedStatus>,
    /// The encoded Pod that was served last.
    pub previous: Option<&'a [u8]>,
    /// The node's own addresses. Empty until a source reports them.
    pub node_addresses: &'a [IpAddr],
    /// The current time.
    pub now: Now,
}

/// The state of all pods in the container runtime.
#[derive(Debug, Default)]
pub(super) struct LivePods {
    /// Whether clients wait for the first complete list of the runtime.
    is_awaited: bool,
    /// Whether the runtime has had one of the sources' pods.
    is_confirmed: bool,
    statuses: HashMap<PodUid, Arc<dyn LiveStatus>>,
    /// The state of every other pod. `None` until the runtime has been read completely.
    absent: Option<Arc<dyn LiveStatus>>,
    /// The last status that the kubelet reported for each pod.
    reported: HashMap<PodUid, ReportedStatus>,
    /// The pods whose served status was derived from the one in `reported`, and from the current state of the runtime.
    derived: HashSet<PodUid>,
    /// Pods that have left their sources and whose containers still run.
    leaving: HashMap<PodUid, SourcePod>,
    /// Pods that were terminating before a restart. The first list of the runtime shows whether they still run.
    pub(super) saved_terminating: Vec<SourcePod>,
    node_addresses: Vec<IpAddr>,
}

impl LivePods {
    pub(super) fn new(is_awaited: bool) -> Self {
        Self { is_awaited, ..Self::default() }
    }

    /// Stops waiting for the first list of the runtime, if other sources know the status of pods. Returns whether it did.
    pub(super) fn stop_waiting(&mut self) -> bool {
        !self.reported.is_empty() && std::mem::take(&mut self.is_awaited)
    }

    /// Records whether the runtime has one of these pods of the sources. Returns whether it does for the first time.
    pub(super) fn confirm<'a>(&mut self, mut pods: impl Iterator<Item = &'a SourcePod>) -> bool {
        let is_present = |live: &Arc<dyn LiveStatus>| live.is_running() || !live.containers().is_empty();
        let is_first =
            !self.is_confirmed && pods.any(|pod| self.statuses.get(&pod.uid).is_some_and(is_present));
        self.is_confirmed |= is_first;
        is_first
    }

    /// Updates the state of some pods. Returns their UIDs.
    pub(super) fn update(&mut self, pods: Vec<(PodUid, Arc<dyn LiveStatus>)>) -> Vec<PodUid> {
        let uids: Vec<_> = pods.iter().map(|(uid, _)| uid.clone()).collect();
        self.statuses.extend(pods);
        for uid in &uids {
            self.derived.remove(uid);
        }
        uids
    }

    /// Replaces the state of all pods. `absent` is the state of those that are not in `pods`.
    pub(super) fn replace(&mut self, pods: Vec<(PodUid, Arc<dyn LiveStatus>)>, absent: Arc<dyn LiveStatus>) {
        self.statuses = pods.into_iter().collect();
        self.absent = Some(absent);
        self.derived.clear();
        self.is_awaited = false;
        self.leaving.extend(self.saved_terminating.drain(..).map(|pod| (pod.uid.clone(), pod)));
    }

    pub(super) fn set_node_addresses(&mut self, addresses: Vec<IpAddr>) {
        self.node_addresses = addresses;
        self.derived.clear();
    }

    /// Replaces a copy of `pod` with this one, so that each pod is in memory once.
    pub(super) fn share(&mut self, uid: &PodUid, pod: &Bytes) {
        if let Some(reported) = self.reported.get_mut(uid).filter(|reported| reported.pod == pod) {
            reported.pod = pod.clone();
        }
    }

    /// The UIDs of the pods that the runtime has, and of those that are only served until their containers have ended.
    pub(super) fn uids(&self) -> impl Iterator<Item = &PodUid> {
        self.statuses.keys().chain(self.leaving.keys())
    }

    /// Returns the pod to serve. If the source no longer has it and its containers still run, this is the pod that was
    /// served last, with a deletion timestamp.
    pub(super) fn keep_while_running(
        &mut self,
        uid: &PodUid,
        pod: Option<SourcePod>,
        served: Option<&Record>,
        now: Now,
    ) -> Option<SourcePod> {
        if pod.is_some() {
            self.leaving.remove(uid);
            return pod;
        }
        self.derived.remove(uid);
        let may_run = self.status(uid).is_some_and(|live| {
            // On a busy node, the kubelet can report a new container before this server has read it.
            live.is_running() || self.reported.get(uid).is_some_and(|last| live.has_missed_start(last))
        });
        if !may_run {
            self.leaving.remove(uid);
            self.reported.remove(uid);
            if self.containers(uid).is_empty() {
                self.statuses.remove(uid);
            }
            return None;
        }
        if !self.leaving.contains_key(uid) {
            let served = served?;
            let pod = SourcePod {
                uid: uid.clone(),
                namespace: served.namespace().clone(),
                name: served.name().clone(),
                is_uid_provisional: false,
                pod: with_deletion_timestamp(&served.pod(), now).unwrap_or_else(|_| served.pod()),
            };
            self.leaving.insert(uid.clone(), pod);
        }
        self.leaving.get(uid).cloned()
    }

    /// Returns the pod with the status to serve: the derived one, or the one that the kubelet reported if the runtime
    /// has not been read yet.
    pub(super) fn with_live_status(
        &mut self,
        pod: SourcePod,
        base: Option<&ReportedStatus>,
        served: Option<&Record>,
        now: Now,
    ) -> SourcePod {
        let before = base.and_then(|base| self.reported.insert(pod.uid.clone(), base.clone()));
        let has_same_base = base.zip(before.as_ref()).is_some_and(|(base, before)| {
            base.received == before.received && status_of(&base.pod) == status_of(&before.pod)
        });
        if has_same_base
            && self.derived.contains(&pod.uid)
            && let Some(status) = served.and_then(|served| status_if_relabelled(served, &pod.pod))
        {
            return pod.with_status(status);
        }
        self.derived.remove(&pod.uid);
        let Some(live) = self.status(&pod.uid) else {
            // The first derived status continues the saved one, so the pod keeps that until then.
            let saved = served.filter(|_| self.is_awaited && base.is_some()).map(Record::pod);
            return match saved.as_ref().and_then(|saved| status_of(saved)) {
                Some(status) => pod.with_status(status),
                None => with_status_of(pod, base),
            };
        };
        let last_base = self.reported.get(&pod.uid);
        // Without the kubelet's last status, a container that this server has not read yet would look lost.
        let is_needed =
            |last: &&ReportedStatus| self.leaving.contains_key(&pod.uid) || live.has_missed_start(last);
        let base = base.or_else(|| last_base.filter(is_needed));
        let previous = served.map(Record::pod);
        let inputs = LiveInputs {
            pod: &pod.pod,
            base,
            last_base,
            previous: previous.as_deref(),
            node_addresses: &self.node_addresses,
            now,
        };
        // Derive the status in any case, because that requests a read of containers that the runtime has not shown.
        let counts = self.is_confirmed || !base.is_some_and(|base| names_container(&base.pod));
        match live.status(&inputs).filter(|_| counts) {
            Some(status) => {
                self.derived.extend(base.map(|_| pod.uid.clone()));
                pod.with_status(&status)
            }
            None => with_status_of(pod, base),
        }
    }

    /// The containers and sandboxes of a pod in the runtime.
    pub(super) fn containers(&self, uid: &PodUid) -> Vec<ContainerRef> {
        self.statuses.get(uid).map(|status| status.containers()).unwrap_or_default()
    }

    fn status(&self, uid: &PodUid) -> Option<&Arc<dyn LiveStatus>> {
        self.statuses.get(uid).or(self.absent.as_ref())
    }
}

/// Returns the served status, if `pod` has nothing new that a status depends on.
fn status_if_relabelled<'a>(served: &'a Record, pod: &[u8]) -> Option<&'a [u8]> {
    fn other_metadata<'a>(pod: &PodView<'a>) -> impl Iterator<Item = &'a [u8]> {
        valid_fields(pod.metadata)
            .filter(|field| ![number::META_LABELS, number::META_ANNOTATIONS].contains(&field.number))
            .map(|field| field.raw)
    }
    let served = served.pod_bytes();
    let (old, new) = (PodView::of_metadata(served), PodView::of_metadata(pod));
    let is_same = values_of(served, number::POD_SPEC).eq(values_of(pod, number::POD_SPEC))
        && other_metadata(&old).eq(other_metadata(&new))
        && old.is_static() == new.is_static();
    status_of(served).filter(|_| is_same)
}

/// Returns the pod with the status that the kubelet reported, possibly through another source.
fn with_status_of(pod: SourcePod, base: Option<&ReportedStatus>) -> SourcePod {
    match base.filter(|base| base.pod != pod.pod).and_then(|base| status_of(&base.pod)) {
        Some(status) => pod.with_status(status),
        None => pod,
    }
}

/// Returns the pod with a deletion timestamp. A pod without one gets the end of its grace period, which starts now.
fn with_deletion_timestamp(pod: &Bytes, now: Now) -> Result<Bytes, DecodeError> {
    let view = PodView::parse(pod)?;
    if view.deletion_timestamp.is_some() {
        return Ok(pod.clone());
    }
    PodEdit::new(pod)
        .deletion_timestamp(now.unix_seconds.saturating_add(grace_period_seconds(&view)))
        .finish()
}

/// `terminationGracePeriodSeconds`, or its default. Negative values mean 0.
pub(super) fn grace_period_seconds(pod: &PodView<'_>) -> i64 {
    let grace = last_field(pod.spec, number::SPEC_TERMINATION_GRACE_PERIOD).and_then(|field| field.varint());
    grace.map_or(DEFAULT_GRACE_PERIOD_SECONDS, |seconds| seconds.cast_signed().max(0))
}

#[cfg(test)]
mod tests;
