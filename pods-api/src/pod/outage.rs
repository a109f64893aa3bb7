//! Keeps readiness current in an *outage*: a time in which neither the API server nor the kubelet's Pods API brings the
//! kubelet's reports.
//!
//! [`stage`] says when an outage begins and ends. Meanwhile, each decision about a pod also plans its probes. The
//! `readiness` thread gets them in an [`OutageReport`], runs them, and sends back each outcome. [`tally`] turns the
//! outcomes into results, which are evidence for the next decision.
//!
//! The store's thread owns this state. No I/O and no clock.

mod stage;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;

use super::id::PodUid;
use super::status::{ContainerProbe, ProbePlan, ProbeResult};
pub(crate) use stage::OutageStage;
pub(crate) use tally::ProbeOutcome;
use tally::ProbeTally;

/// A probe to run, until a report no longer has this very allocation.
#[derive(Debug)]
pub(crate) struct ProbeTarget {
    pub(crate) pod: PodUid,
    pub(crate) probe: ContainerProbe,
}

/// One run of a probe.
pub(crate) type ProbeRun = (Arc<ProbeTarget>, ProbeOutcome);

/// The probes to run, and what they achieve.
#[derive(Debug, Default)]
pub(crate) struct OutageReport {
    pub(crate) stage: OutageStage,
    pub(crate) targets: Vec<Arc<ProbeTarget>>,
    /// The containers whose readiness follows the probes of this server.
    pub(crate) probed: usize,
    /// The containers that keep their last readiness, because this server has no result for them.
    pub(crate) frozen: usize,
}

#[derive(Debug, Default)]
pub(super) struct Outage {
    stage: OutageStage,
    /// All pods during an outage. Afterwards, those for which the kubelet's report does not agree yet.
    pods: BTreeMap<PodUid, ProbedPod>,
    /// Whether `report` is out of date.
    has_changes: bool,
    /// The `readiness` thread, `doctor` and the metrics read this.
    pub(super) report: watch::Sender<OutageReport>,
}

#[derive(Debug, Default)]
struct ProbedPod {
    probes: Vec<ProbeTally>,
    unsupported: usize,
}

impl Outage {
    /// Records that the server starts with saved pods. An outage may have ended while no server ran.
    pub(super) fn resume(&mut self, now: Instant) {
        self.stage = OutageStage::Recovering(now);
    }

    /// Moves to the next stage, if it is due. Returns whether all pods must be decided again.
    pub(super) fn advance(&mut self, has_reports: bool, now: Instant) -> bool {
        let next = self.stage.next(has_reports, now);
        if std::mem::replace(&mut self.stage, next) == next {
            return false;
        }
        self.has_changes = true;
        if next == OutageStage::Healthy {
            self.pods = BTreeMap::new();
        }
        matches!(next, OutageStage::Healthy | OutageStage::Active) || !self.pods.is_empty()
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.stage.end()
    }

    /// Whether the node controller may have missed the kubelet only because the node was cut off.
    pub(super) fn is_recent(&self) -> bool {
        self.stage != OutageStage::Healthy
    }

    /// The results of a pod's probes. `None` if this server does not probe the pod.
    pub(super) fn results(&self, uid: &PodUid) -> Option<Vec<ProbeResult>> {
        match self.pods.get(uid) {
            Some(pod) => Some(pod.probes.iter().filter_map(ProbeTally::result).collect()),
            None => self.stage.probes_all_pods().then(Vec::new),
        }
    }

    /// Replaces the probes of a pod. Those that stay the same keep their results.
    pub(super) fn follow(&mut self, uid: &PodUid, plan: ProbePlan) {
        if plan.is_confirmed && !self.stage.probes_all_pods() {
            return self.remove(uid);
        }
        let pod = self.pods.entry(uid.clone()).or_default();
        let mut old = std::mem::take(&mut pod.probes);
        for (probe, is_shown_passed) in plan.probes {
            let mut tally = match old.iter().position(|tally| tally.target.probe == probe) {
                Some(index) => old.swap_remove(index),
                None => ProbeTally::new(ProbeTarget { pod: uid.clone(), probe }),
            };
            tally.is_shown_passed = is_shown_passed;
            pod.probes.push(tally);
        }
        pod.unsupported = plan.unsupported;
        self.has_changes = true;
    }

    pub(super) fn remove(&mut self, uid: &PodUid) {
        self.has_changes |= self.pods.remove(uid).is_some();
    }

    /// Counts a run, unless its probe has been stopped. Returns whether the pod must be decided again.
    pub(super) fn record(&mut self, (target, outcome): &ProbeRun) -> bool {
        let mut probes = self.pods.get_mut(&target.pod).into_iter().flat_map(|pod| &mut pod.probes);
        probes.find(|tally| Arc::ptr_eq(&tally.target, target)).is_some_and(|tally| tally.record(*outcome))
    }

    /// Sends a new report, if anything has changed.
    pub(super) fn publish(&mut self) {
        if !std::mem::take(&mut self.has_changes) {
            return;
        }
        let probes = self.pods.values().flat_map(|pod| &pod.probes);
        let targets: Vec<_> = probes.clone().map(|tally| tally.target.clone()).collect();
        let probed = probes.filter_map(ProbeTally::result).count();
        let frozen = targets.len() - probed + self.pods.values().map(|pod| pod.unsupported).sum::<usize>();
        self.report.send_replace(OutageReport { stage: self.stage, targets, probed, frozen });
    }
}
