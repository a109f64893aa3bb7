//! Keeps the readiness of a pod current while the kubelet's report of it cannot arrive.
//!
//! [`Outage::probing`] decides that for each pod. The main case is an *outage*, in which neither the API server nor the kubelet's Pods
//! API answers; [`stage`] says when one begins and ends. Each decision about such a pod also plans its probes. The
//! `readiness` thread gets them in an [`OutageReport`], runs them, and sends back each outcome. [`tally`] turns the
//! outcomes into results, which are evidence for the next decision. The store's thread owns this state. No I/O and no clock.

mod stage;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::id::PodUid;
use super::reported::{Base, BaseOrigin, start_time};
use super::status::{ContainerProbe, ProbePlan, ProbeResult, RuntimePod, is_marked};
use super::update::SourcePod;
use crate::wire::PodView;
pub(crate) use stage::OutageStage;
pub(crate) use tally::ProbeOutcome;
use tally::ProbeTally;

/// How long the kubelet may take to create the mirror of a static pod, and to report there.
const MIRROR_TIME: Duration = Duration::from_secs(30);

/// Why the kubelet's report of one pod cannot arrive, even if the API server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingReport {
    /// The pod has the node controller's mark: the kubelet is dead or cut off.
    Marked,
    /// It is a static pod whose mirror is missing or has no status.
    NoMirror { has_sandbox: bool },
}

/// How a pod is probed.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Probing {
    pub(crate) results: Vec<ProbeResult>,
    /// Whether the report has the node controller's mark, and that does not count.
    pub(crate) ignores_mark: bool,
    cause: Option<MissingReport>,
    /// Whether the probes end as soon as the kubelet's report agrees with them.
    is_recovering: bool,
}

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
    pub(crate) unreported: Vec<(PodUid, MissingReport)>,
}

#[derive(Debug, Default)]
pub(super) struct Outage {
    stage: OutageStage,
    /// Whether a thread runs the probes.
    pub(super) has_prober: bool,
    /// Whether the API server answers, and the kubelet's Pods API does not.
    relies_on_api_server: bool,
    pods: BTreeMap<PodUid, ProbedPod>,
    /// The static pods without a report. Each has the end of its [`MIRROR_TIME`], or `None` after that.
    mirrorless: BTreeMap<PodUid, Option<Instant>>,
    /// Whether `report` is out of date.
    has_changes: bool,
    /// The `readiness` thread, `doctor` and the metrics read this.
    pub(super) report: watch::Sender<OutageReport>,
}

#[derive(Debug, Default)]
struct ProbedPod {
    probes: Vec<ProbeTally>,
    unsupported: usize,
    cause: Option<MissingReport>,
    /// Whether it was probed in an outage. Otherwise, its probes end with the first report.
    was_in_outage: bool,
}

impl Outage {
    /// Records that the server starts with saved pods. An outage may have ended while no server ran.
    pub(super) fn resume(&mut self, now: Instant) {
        self.stage = OutageStage::Recovering(now);
    }

    /// Follows the sources and the time. Returns whether all pods must be decided again.
    pub(super) fn advance(&mut self, has_reports: bool, relies_on_api_server: bool, now: Instant) -> bool {
        let before = (self.stage, self.relies_on_api_server);
        (self.stage, self.relies_on_api_server) = (self.stage.next(has_reports, now), relies_on_api_server);
        self.has_changes |= self.stage != before.0;
        let ended_waits = self.mirrorless.values_mut().filter_map(|end| end.take_if(|end| *end <= now));
        ended_waits.count() > 0 || before != (self.stage, relies_on_api_server)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.mirrorless.values().flatten().copied().chain(self.stage.end()).min()
    }

    /// Decides whether a report of a pod can arrive. Returns `None` if so, and else what the probes have found.
    pub(super) fn probing(
        &mut self,
        pod: &SourcePod,
        base: Option<&Base>,
        runtime: Option<&RuntimePod>,
        now: Instant,
    ) -> Option<Probing> {
        let known = self.pods.get(&pod.uid);
        let origin = base.map_or(BaseOrigin::LastKnown, |base| base.origin);
        let report = base.map_or(&[][..], |base| &base.status.pod);
        let has_mark = origin != BaseOrigin::Kubelet && is_marked(report);
        // What held before a short interruption of the API server still holds.
        let is_interrupted = known.is_some() && matches!(self.stage, OutageStage::Interrupted(_));
        let applies = self.relies_on_api_server || is_interrupted;
        let is_unreported = applies && (origin == BaseOrigin::LastKnown || start_time(report).is_empty());
        let mirrorless = runtime.filter(|_| is_unreported && PodView::of_metadata(&pod.pod).is_static());
        let cause = if let Some(runtime) = mirrorless {
            let wait = self.mirrorless.entry(pod.uid.clone()).or_insert(Some(now + MIRROR_TIME));
            wait.is_none().then_some(MissingReport::NoMirror { has_sandbox: !runtime.is_absent() })
        } else {
            self.mirrorless.remove(&pod.uid);
            has_mark.then_some(MissingReport::Marked)
        };
        let follows_outage = self.stage != OutageStage::Healthy;
        let is_recovering = cause.is_none() && !self.stage.probes_all_pods();
        (!is_recovering || (follows_outage && known.is_some_and(|pod| pod.was_in_outage))).then(|| Probing {
            results: known.iter().flat_map(|pod| &pod.probes).filter_map(ProbeTally::result).collect(),
            ignores_mark: has_mark && (self.has_prober || follows_outage),
            cause,
            is_recovering,
        })
    }

    /// Replaces the probes of a pod. Those that stay the same keep their results.
    pub(super) fn follow(&mut self, uid: &PodUid, planned: Option<(ProbePlan, &Probing)>) {
        let Some((plan, probing)) = planned.filter(|(plan, it)| !(plan.is_confirmed && it.is_recovering))
        else {
            return self.has_changes |= self.pods.remove(uid).is_some();
        };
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
        (pod.unsupported, pod.cause) = (plan.unsupported, probing.cause);
        pod.was_in_outage |= self.stage.probes_all_pods();
        self.has_changes = true;
    }

    pub(super) fn remove(&mut self, uid: &PodUid) {
        self.mirrorless.remove(uid);
        self.follow(uid, None);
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
        let unreported = self.pods.iter().filter_map(|(uid, pod)| Some((uid.clone(), pod.cause?))).collect();
        self.report.send_replace(OutageReport { stage: self.stage, targets, probed, frozen, unreported });
    }
}
