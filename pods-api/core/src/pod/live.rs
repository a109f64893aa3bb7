//! Combines the pods of the sources with their state in the container runtime.
//!
//! When a source or the runtime reports a change, this collects what is known of the pod, and lets [`decide`]
//! make its status. A pod that has left its source stays until its containers have ended.
//!
//! The store's thread owns this state.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use pods_api_wire::varint::{last_field, valid_fields, values_of};
use pods_api_wire::{DecodeError, LAST_RFC3339_SECOND, PodEdit, PodView, number};

use super::container::ContainerRef;
use super::id::{ContainerId, PodUid};
use super::outage::{Outage, Probing};
use super::record::Record;
use super::reported::{Base, BaseOrigin, is_running, status_of};
use super::runtime_state::RuntimeState;
use super::status::{PodEvidence, decide};
use super::update::SourcePod;
use super::writer::Now;

/// The default of `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;

/// The state of all pods in the container runtime.
#[derive(Debug, Default)]
pub(super) struct LivePods {
    /// Whether clients wait for the first complete list of the runtime.
    is_awaited: bool,
    /// Whether the runtime has had one of the sources' pods.
    is_confirmed: bool,
    statuses: HashMap<PodUid, Arc<RuntimeState>>,
    /// The state of every other pod. `None` until the runtime has been read completely.
    absent: Option<Arc<RuntimeState>>,
    /// The last status that the kubelet reported for each pod.
    reported: HashMap<PodUid, Base>,
    /// The encoded pods that clients got before a restart. `None` once the server is ready: until then, no
    /// client gets the served ones.
    pub(super) saved: Option<HashMap<PodUid, Bytes>>,
    /// What each served status was decided from, beside the pod and its report in `reported`.
    decided: HashMap<PodUid, DecisionInputs>,
    /// The pods whose status is disputed.
    disputes: BTreeMap<PodUid, Dispute>,
    /// Pods that have left their sources and whose containers still run.
    leaving: BTreeMap<PodUid, SourcePod>,
    /// Pods that were terminating before a restart. The first list of the runtime shows whether they still
    /// run.
    pub(super) saved_terminating: Vec<SourcePod>,
    pub(super) node_addresses: Arc<[IpAddr]>,
    pub(super) outage: Outage,
}

/// A wait for a newer report.
#[derive(Debug)]
struct Dispute {
    length: Duration,
    end: Instant,
}

/// The inputs of a decision that this module keeps. [`decide`] gets them only from here, so a status stays
/// valid while they are equal.
#[derive(Debug, PartialEq)]
struct DecisionInputs {
    live: Option<SameAllocation>,
    is_runtime_confirmed: bool,
    is_dispute_over: bool,
    expects_report: bool,
    is_running_reported: bool,
    probing: Option<Box<Probing>>,
    node_addresses: Arc<[IpAddr]>,
}

/// Each update of the runtime is a new allocation.
#[derive(Debug)]
struct SameAllocation(Arc<RuntimeState>);

impl PartialEq for SameAllocation {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl LivePods {
    pub(super) fn new(is_awaited: bool) -> Self {
        Self { is_awaited, ..Self::default() }
    }

    /// Stops waiting for the first list of the runtime, if other sources know the status of pods. Returns
    /// whether it did.
    pub(super) fn stop_waiting(&mut self) -> bool {
        if !self.is_awaited || self.reported.is_empty() {
            return false;
        }
        self.is_awaited = false;
        true
    }

    /// Records whether the runtime has one of these pods of the sources. Returns whether it does for the
    /// first time.
    pub(super) fn confirm<'a>(&mut self, mut pods: impl Iterator<Item = &'a SourcePod>) -> bool {
        if self.is_confirmed {
            return false;
        }
        let is_present = |live: &Arc<RuntimeState>| live.is_running() || !live.containers().is_empty();
        self.is_confirmed = pods.any(|pod| self.statuses.get(&pod.uid).is_some_and(is_present));
        self.is_confirmed
    }

    /// Updates the state of some pods. Returns their UIDs.
    pub(super) fn update(&mut self, pods: Vec<(PodUid, Arc<RuntimeState>)>) -> Vec<PodUid> {
        let uids: Vec<_> = pods.iter().map(|(uid, _)| uid.clone()).collect();
        self.statuses.extend(pods);
        uids
    }

    /// Replaces the state of all pods. `absent` is the state of those that are not in `pods`.
    pub(super) fn replace(&mut self, pods: Vec<(PodUid, Arc<RuntimeState>)>, absent: Arc<RuntimeState>) {
        self.statuses = pods.into_iter().collect();
        self.absent = Some(absent);
        self.is_awaited = false;
        self.leaving.extend(self.saved_terminating.drain(..).map(|pod| (pod.uid.clone(), pod)));
    }

    /// Replaces a copy of `pod` with this one, so that each pod is in memory once.
    pub(super) fn share(&mut self, uid: &PodUid, pod: &Bytes) {
        if let Some(reported) = self.reported.get_mut(uid).filter(|reported| reported.status.pod == pod) {
            reported.status.pod = pod.clone();
        }
    }

    /// The UIDs of the pods that the runtime has, and of those that are only served until their containers
    /// have ended.
    pub(super) fn uids(&self) -> impl Iterator<Item = &PodUid> {
        self.statuses.keys().chain(self.leaving.keys())
    }

    /// Returns the pod to serve for this UID, or `None` if there is none any more.
    ///
    /// `pod` is the pod as the sources have it, and `served` is its last record. If the sources no longer
    /// have the pod but its containers may still run, clients keep getting the pod of that record, with a
    /// deletion timestamp.
    pub(super) fn keep_while_running(
        &mut self,
        uid: &PodUid,
        pod: Option<SourcePod>,
        served: Option<&Record>,
        now: Now,
    ) -> Option<SourcePod> {
        // A source has the pod, or has it again.
        if pod.is_some() {
            self.leaving.remove(uid);
            return pod;
        }
        if !self.may_run(uid) {
            self.forget(uid);
            return None;
        }

        // The first call after the pod has left its sources stores it in `leaving`. Later calls return that
        // copy, so the deletion timestamp stays the same. A pod that was never served is not kept.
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

    /// Whether a sandbox or a container of the pod may still run.
    fn may_run(&self, uid: &PodUid) -> bool {
        let Some(live) = self.status(uid) else { return false };
        // On a busy node, the kubelet can report a new container before this server has read it.
        live.is_running() || self.reported.get(uid).is_some_and(|last| live.has_missed_start(&last.status))
    }

    /// Forgets a pod that has ended. Its state in the runtime stays while that has containers or sandboxes.
    fn forget(&mut self, uid: &PodUid) {
        self.leaving.remove(uid);
        self.reported.remove(uid);
        self.decided.remove(uid);
        if self.containers(uid).is_empty() {
            self.statuses.remove(uid);
        }
    }

    pub(super) fn base(&self, uid: &PodUid) -> Option<&Base> {
        self.reported.get(uid)
    }

    pub(super) fn based_on_api_server(&self) -> impl Iterator<Item = PodUid> {
        self.reported
            .iter()
            .filter(|(_, base)| base.origin == BaseOrigin::ApiServer)
            .map(|(uid, _)| uid.clone())
    }

    /// Returns `pod` with the status to serve, which [`decide`] makes from the kubelet's report and the state
    /// in the container runtime. Also updates the pod's probes and its wait for a newer report.
    ///
    /// - `base` is the kubelet's report of the pod's status. If it is `None`, the last report stays in use.
    /// - `expects_report` is whether a pod that has no report yet will get one.
    /// - `served` is the pod's current record, if it has one.
    pub(super) fn with_live_status(
        &mut self,
        pod: SourcePod,
        base: Option<Base>,
        expects_report: bool,
        served: Option<&Record>,
        now: Now,
    ) -> SourcePod {
        // Store the report.
        let origin = base.as_ref().map_or(BaseOrigin::LastKnown, |base| base.origin);
        let mut is_report_unchanged = false;
        if let Some(new) = base {
            is_report_unchanged = self.base(&pod.uid).is_some_and(|old| new.is_same_report(old));
            self.reported.insert(pod.uid.clone(), new);
        }
        let base = self.reported.get(&pod.uid);

        // Get the pod's state in the container runtime. `live` is `None` until the runtime has been read.
        // `runtime` is also `None` if every read of this pod has failed.
        let live = self.status(&pod.uid).cloned();
        let runtime = live.as_ref().and_then(|live| live.evidence());

        // `shown` is the encoded Pod that clients got last. Until this server is ready, they got it from the
        // process before, which has saved it.
        let shown = match &self.saved {
            Some(saved) => saved.get(&pod.uid).map(|saved| &**saved),
            None => served.map(Record::pod_bytes),
        };

        // Collect the other inputs. `probing` is `None` while the report has the pod's current readiness.
        let probing = self.outage.probing(&pod, base, shown, runtime.map(|(pod, _)| pod), now.instant);
        let last_inputs = self.decided.get(&pod.uid);
        let inputs = DecisionInputs {
            is_running_reported: is_running_reported(base, shown, last_inputs),
            probing: probing.map(Box::new),
            live: live.clone().map(SameAllocation),
            is_runtime_confirmed: self.is_confirmed,
            // A dispute is a wait for a newer report, which an earlier decision has asked for.
            is_dispute_over: self.disputes.get(&pod.uid).is_some_and(|it| it.end <= now.instant),
            expects_report,
            node_addresses: self.node_addresses.clone(),
        };

        // Skip the decision if its inputs are those of the last one, and the pod differs at most in labels
        // and annotations. The served status is then still right.
        let has_same_evidence = is_report_unchanged && live.is_some() && last_inputs == Some(&inputs);
        if has_same_evidence
            && let Some(served) = served
            && let Some(status) = status_if_relabelled(served, &pod.pod)
        {
            return pod.with_status(status);
        }

        // Decide the status.
        let evidence = PodEvidence {
            pod: &pod.pod,
            base: base.map(|base| &base.status),
            origin,
            shown,
            is_shown_saved: self.saved.is_some(),
            runtime,
            is_runtime_confirmed: inputs.is_runtime_confirmed,
            is_dispute_over: inputs.is_dispute_over,
            expects_report: inputs.expects_report,
            is_running_reported: inputs.is_running_reported,
            probing: inputs.probing.as_deref(),
            node_addresses: &inputs.node_addresses,
            now,
        };
        let decision = decide(&evidence);

        // Act on the decision, and remember what it was made from.
        if let Some(live) = &live {
            live.notify(&pod.pod, &decision);
        }
        self.set_dispute(&pod.uid, decision.dispute, now.instant);
        self.outage.follow(&pod.uid, inputs.probing.as_deref(), decision.probes);
        self.decided.insert(pod.uid.clone(), inputs);

        // Without a status in the decision, the pod keeps the one from its source.
        match decision.status {
            Some(status) => pod.with_status(&status),
            None => pod,
        }
    }

    /// Starts the pod's wait for a newer report, or ends it if `length` is `None`. A wait of the same length
    /// continues.
    fn set_dispute(&mut self, uid: &PodUid, length: Option<Duration>, now: Instant) {
        let ongoing = self.disputes.remove(uid);
        let Some(length) = length else { return };
        let dispute = match ongoing {
            Some(ongoing) if ongoing.length == length => ongoing,
            _ => Dispute { length, end: now + length },
        };
        self.disputes.insert(uid.clone(), dispute);
    }

    /// When the next wait for a newer report ends.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.disputes.values().map(|it| it.end).min()
    }

    /// The pods that have waited long enough for a newer report. Decide them again, and call
    /// [`Self::end_disputes`].
    pub(super) fn overdue(&self, now: Instant) -> impl Iterator<Item = PodUid> {
        self.disputes.iter().filter(move |(_, it)| it.end <= now).map(|(uid, _)| uid.clone())
    }

    /// Drops the waits that have ended, also those of pods that are gone.
    pub(super) fn end_disputes(&mut self, now: Instant) {
        self.disputes.retain(|_, it| it.end > now);
    }

    /// The containers and sandboxes of a pod in the runtime.
    pub(super) fn containers(&self, uid: &PodUid) -> Vec<ContainerRef> {
        self.statuses.get(uid).map(|status| status.containers()).unwrap_or_default()
    }

    pub(super) fn last_exits(&self, uid: &PodUid) -> Vec<(&ContainerId, SystemTime)> {
        self.statuses.get(uid).map(|status| status.last_exits()).unwrap_or_default()
    }

    fn status(&self, uid: &PodUid) -> Option<&Arc<RuntimeState>> {
        self.statuses.get(uid).or(self.absent.as_ref())
    }
}

/// Whether the kubelet has reported the phase `Running` since the pod was last shown as pending.
fn is_running_reported(base: Option<&Base>, shown: Option<&[u8]>, last: Option<&DecisionInputs>) -> bool {
    if base.is_some_and(|base| is_running(&base.status.pod)) {
        return true;
    }
    // An earlier report counts while the pod is shown as running. Without an earlier decision, assume one.
    let was_reported = last.is_none_or(|last| last.is_running_reported);
    was_reported && shown.is_some_and(is_running)
}

/// Returns the served status, if `pod` has nothing new that a status depends on.
fn status_if_relabelled<'a>(served: &'a Record, pod: &[u8]) -> Option<&'a [u8]> {
    fn other_metadata<'a>(pod: &PodView<'a>) -> impl Iterator<Item = &'a [u8]> {
        valid_fields(pod.metadata)
            .filter(|field| ![number::META_LABELS, number::META_ANNOTATIONS].contains(&field.number))
            .map(|field| field.raw)
    }
    let served = served.pod_bytes();
    let old = PodView::of_metadata(served);
    let new = PodView::of_metadata(pod);
    let is_same = values_of(served, number::POD_SPEC).eq(values_of(pod, number::POD_SPEC))
        && other_metadata(&old).eq(other_metadata(&new))
        && old.is_static() == new.is_static();
    if is_same { status_of(served) } else { None }
}

/// Returns the pod with a deletion timestamp. A pod without one gets the end of its grace period, which
/// starts now.
fn with_deletion_timestamp(pod: &Bytes, now: Now) -> Result<Bytes, DecodeError> {
    let view = PodView::parse(pod)?;
    if view.deletion_timestamp.is_some() {
        return Ok(pod.clone());
    }
    // The API server accepts a grace period of any length.
    let end = now.unix_seconds.saturating_add(grace_period_seconds(&view));
    PodEdit::new(pod).deletion_timestamp(end.min(LAST_RFC3339_SECOND)).finish()
}

/// `terminationGracePeriodSeconds`, or its default. Negative values mean 0.
pub(super) fn grace_period_seconds(pod: &PodView<'_>) -> i64 {
    let grace = last_field(pod.spec, number::SPEC_TERMINATION_GRACE_PERIOD).and_then(|field| field.varint());
    grace.map_or(DEFAULT_GRACE_PERIOD_SECONDS, |seconds| seconds.cast_signed().max(0))
}

#[cfg(test)]
mod tests;
