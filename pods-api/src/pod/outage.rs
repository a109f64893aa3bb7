//! Keeps the readiness of a pod current while the kubelet's report of it cannot arrive.
//!
//! [`Outage::probing`] decides that for each pod. The main case is an *outage*: neither the API server nor the kubelet's
//! Pods API answers, or the [`node`] shows that the kubelet is cut off. [`stage`] says when one begins and ends. Each
//! decision about such a pod also plans its probes. The `readiness` thread gets them in an [`OutageReport`], runs them,
//! and sends back each outcome. [`tally`] turns the outcomes into results, which are evidence for the next decision. The
//! store's thread owns this state. No I/O and no clock.

mod node;
mod stage;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_proto::k8s::io::api::core::v1;
use prost::Message as _;
use tokio::sync::watch;

use super::id::PodUid;
use super::reported::{Base, BaseOrigin, has_final_phase, is_ready, start_time, status_of};
use super::status::{ContainerProbe, ProbeKind, ProbePlan, ProbeResult, RuntimePod, is_marked};
use super::update::SourcePod;
use crate::wire::PodView;
pub(crate) use node::NodeReadiness;
use node::{NodeEvidence, WrittenReadiness};
pub(crate) use stage::OutageStage;
pub(crate) use tally::{ProbeOutcome, ProbeTally};

/// How long the kubelet may take to create the mirror of a static pod, and to report there.
const MIRROR_TIME: Duration = Duration::from_secs(30);

/// Why the kubelet's report of one pod cannot arrive, even if the API server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingReport {
    /// The Node's `Ready` is `Unknown`: the kubelet is dead or cut off.
    CutOff,
    /// The pod has the node controller's mark, and the Node cannot be read. The kubelet may be dead or cut off.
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
    state: ProbingState,
}

/// Why a pod is not served with the readiness of its report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbingState {
    /// The API server may answer, but has no current report of the pod.
    Missing(MissingReport),
    /// No source brings any report.
    Outage,
    /// The outage is over. The probes end as soon as the kubelet's report agrees with them.
    Confirming,
    /// The report is current except for the mark, so the pod needs no probe.
    OldMark,
}

/// What the last report of a pod shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReportState {
    /// Nothing unusual.
    Plain,
    /// The pod has finished, and needs no further report.
    Finished,
    /// It has the node controller's mark.
    Marked,
    /// The pod is a static one, and has waited in vain for a report in its mirror.
    NoMirror { has_sandbox: bool },
}

/// Whether the reports of the whole node arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    Healthy,
    /// Before or after an outage.
    Unsettled,
    Outage,
    /// An outage in which the API server answers this server, but does not hear from the kubelet.
    CutOff,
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
    /// The containers that keep their last readiness, because the probes of this server give no verdict.
    pub(crate) frozen: usize,
    pub(crate) unreported: Vec<(PodUid, MissingReport)>,
    /// Whether the source `apiserver` should poll the [`NodeReadiness`].
    pub(crate) needs_node: bool,
}

#[derive(Debug, Default)]
pub(super) struct Outage {
    stage: OutageStage,
    /// Whether a thread runs the probes.
    pub(super) has_prober: bool,
    /// Whether the API server answers, and the kubelet's Pods API does not.
    relies_on_api_server: bool,
    node: NodeEvidence,
    pods: BTreeMap<PodUid, ProbedPod>,
    /// The static pods without a report. Each has the end of its [`MIRROR_TIME`], or `None` after that.
    mirrorless: BTreeMap<PodUid, Option<Instant>>,
    /// Whether `report` is out of date.
    has_changes: bool,
    /// The `readiness` thread, the source `apiserver`, `doctor` and the metrics read this.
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

    /// Records the Node's condition. Returns whether all pods must be decided again.
    pub(super) fn set_node_readiness(&mut self, readiness: NodeReadiness) -> bool {
        std::mem::replace(&mut self.node.readiness, readiness) != readiness
    }

    /// Follows the sources and the time. Returns whether all pods must be decided again.
    pub(super) fn advance(&mut self, has_reports: bool, relies_on_api_server: bool, now: Instant) -> bool {
        let has_other_source = self.relies_on_api_server != relies_on_api_server;
        self.relies_on_api_server = relies_on_api_server;

        // The node controller has waited for the kubelet already, so this is no short interruption.
        let stage = if self.is_cut_off() { OutageStage::Active } else { self.stage.next(has_reports, now) };
        let has_new_stage = stage != self.stage;
        if has_new_stage {
            self.stage = stage;
            self.has_changes = true;
        }

        let has_ended_wait = self.end_mirror_waits(now);
        has_other_source || has_new_stage || has_ended_wait
    }

    /// Ends the waits for a mirror that are over. Returns whether there were any.
    fn end_mirror_waits(&mut self, now: Instant) -> bool {
        let mut has_ended_wait = false;
        for wait in self.mirrorless.values_mut() {
            if wait.is_some_and(|end| end <= now) {
                *wait = None;
                has_ended_wait = true;
            }
        }
        has_ended_wait
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.mirrorless.values().flatten().copied().chain(self.stage.end()).min()
    }

    /// Decides whether the report of a pod has its current readiness. Returns `None` if so, and else what replaces it.
    /// `shown` is the encoded Pod that clients got last.
    pub(super) fn probing(
        &mut self,
        pod: &SourcePod,
        base: Option<&Base>,
        shown: Option<&[u8]>,
        runtime: Option<&RuntimePod>,
        now: Instant,
    ) -> Option<Probing> {
        self.node.set_pod(&pod.uid, self.written_readiness(base));

        let report_state = self.report_state(pod, base, shown, runtime, now);
        let known = self.pods.get(&pod.uid);
        let state = match (report_state, self.node_state()) {
            (ReportState::Finished, _) => return None,
            (_, NodeState::CutOff) => ProbingState::Missing(MissingReport::CutOff),
            (ReportState::NoMirror { has_sandbox }, _) => {
                ProbingState::Missing(MissingReport::NoMirror { has_sandbox })
            }
            (ReportState::Marked, _) if self.node.readiness != NodeReadiness::Reported => {
                ProbingState::Missing(MissingReport::Marked)
            }
            (_, NodeState::Outage) => ProbingState::Outage,
            (_, NodeState::Unsettled) if known.is_some_and(|pod| pod.was_in_outage) => {
                ProbingState::Confirming
            }
            (ReportState::Marked, NodeState::Healthy | NodeState::Unsettled) => ProbingState::OldMark,
            (ReportState::Plain, NodeState::Healthy | NodeState::Unsettled) => return None,
        };

        let results = if state == ProbingState::OldMark {
            results_of_kubelet(base.map_or(&[], |base| &base.status.pod))
        } else {
            known.iter().flat_map(|pod| &pod.probes).filter_map(ProbeTally::result).collect()
        };
        let may_ignore_mark = self.has_prober || self.stage != OutageStage::Healthy;
        Some(Probing { results, ignores_mark: may_ignore_mark && has_mark(base), state })
    }

    /// `None` for a finished pod, and while this server does not depend on the reports in the API server.
    fn written_readiness(&self, base: Option<&Base>) -> Option<WrittenReadiness> {
        let base = base.filter(|base| self.relies_on_api_server && base.origin == BaseOrigin::ApiServer)?;
        let report = &base.status.pod;
        if is_ready(report) {
            Some(WrittenReadiness::Ready)
        } else if has_final_phase(report) {
            None
        } else if is_marked(report) {
            Some(WrittenReadiness::Marked)
        } else {
            Some(WrittenReadiness::Unready)
        }
    }

    fn is_cut_off(&self) -> bool {
        self.relies_on_api_server && self.node.readiness == NodeReadiness::Unknown
    }

    fn node_state(&self) -> NodeState {
        match self.stage {
            _ if self.is_cut_off() => NodeState::CutOff,
            OutageStage::Active | OutageStage::CatchingUp(_) => NodeState::Outage,
            OutageStage::Interrupted(_) | OutageStage::Recovering(_) => NodeState::Unsettled,
            OutageStage::Healthy => NodeState::Healthy,
        }
    }

    /// Finds out what the last report of a pod shows. Also starts and ends the pod's wait for a mirror.
    fn report_state(
        &mut self,
        pod: &SourcePod,
        base: Option<&Base>,
        shown: Option<&[u8]>,
        runtime: Option<&RuntimePod>,
        now: Instant,
    ) -> ReportState {
        let earlier_wait = self.mirrorless.remove(&pod.uid);
        // The kubelet stops the sandbox of a finished pod. After a graceful node shutdown, it can start a new one.
        let is_stopped = runtime.is_none_or(|runtime| runtime.active_sandbox().is_none());
        if is_stopped && shown.is_some_and(has_final_phase) {
            return ReportState::Finished;
        }
        let runtime = match runtime {
            Some(runtime) if self.lacks_mirror(pod, base) => runtime,
            _ if has_mark(base) => return ReportState::Marked,
            _ => return ReportState::Plain,
        };

        // The wait is `None` once it is over.
        let wait = earlier_wait.unwrap_or(Some(now + MIRROR_TIME));
        self.mirrorless.insert(pod.uid.clone(), wait);
        match wait {
            // Without a report, the phase of a finished pod can stay `Running`.
            _ if is_stopped && !runtime.containers().is_empty() => ReportState::Finished,
            Some(_) => ReportState::Plain,
            None => ReportState::NoMirror { has_sandbox: !runtime.is_absent() },
        }
    }

    /// Whether this is a static pod without a report in the API server, although the kubelet could write one.
    fn lacks_mirror(&self, pod: &SourcePod, base: Option<&Base>) -> bool {
        let could_have_mirror = match self.stage {
            // What held before a short interruption of the API server still holds.
            OutageStage::Interrupted(_) => self.pods.contains_key(&pod.uid),
            _ => self.relies_on_api_server && !self.is_cut_off(),
        };
        let has_report = base.is_some_and(|base| {
            base.origin != BaseOrigin::LastKnown && !start_time(&base.status.pod).is_empty()
        });
        could_have_mirror && !has_report && PodView::of_metadata(&pod.pod).is_static()
    }

    /// Starts, replaces or stops the probes of a pod, after a decision that had `probing` and has made `plan`.
    pub(super) fn follow(&mut self, uid: &PodUid, probing: Option<&Probing>, plan: Option<ProbePlan>) {
        let Some(probing) = probing else {
            self.stop_probes(uid);
            return;
        };
        let Some(plan) = plan else {
            self.stop_probes(uid);
            return;
        };
        match probing.state {
            ProbingState::OldMark => self.stop_probes(uid),
            ProbingState::Confirming if plan.is_confirmed => self.stop_probes(uid),
            ProbingState::Confirming | ProbingState::Outage => self.replace_probes(uid, plan, None),
            ProbingState::Missing(cause) => self.replace_probes(uid, plan, Some(cause)),
        }
    }

    /// Replaces the probes of a pod with those of `plan`. The probes that stay the same keep their results.
    fn replace_probes(&mut self, uid: &PodUid, plan: ProbePlan, cause: Option<MissingReport>) {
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
        pod.cause = cause;
        if self.stage.probes_all_pods() {
            pod.was_in_outage = true;
        }
        self.has_changes = true;
    }

    fn stop_probes(&mut self, uid: &PodUid) {
        if self.pods.remove(uid).is_some() {
            self.has_changes = true;
        }
    }

    pub(super) fn remove(&mut self, uid: &PodUid) {
        self.mirrorless.remove(uid);
        self.node.set_pod(uid, None);
        self.stop_probes(uid);
    }

    /// Counts a run, unless its probe has been stopped. Returns whether the pod must be decided again.
    pub(super) fn record(&mut self, (target, outcome): &ProbeRun) -> bool {
        let Some(pod) = self.pods.get_mut(&target.pod) else { return false };
        let Some(tally) = pod.probes.iter_mut().find(|tally| Arc::ptr_eq(&tally.target, target)) else {
            return false;
        };

        let was_frozen = tally.is_frozen();
        let has_new_result = tally.record(*outcome);
        if tally.is_frozen() != was_frozen {
            self.has_changes = true;
        }
        has_new_result
    }

    /// Sends a new report, if anything has changed.
    pub(super) fn publish(&mut self) {
        let needs_node = self.node.may_change();
        if !self.has_changes && needs_node == self.report.borrow().needs_node {
            return;
        }
        self.has_changes = false;

        let probes = self.pods.values().flat_map(|pod| &pod.probes);
        let targets: Vec<_> = probes.clone().map(|tally| tally.target.clone()).collect();
        let probed = probes.filter(|tally| !tally.is_frozen()).count();
        let unsupported: usize = self.pods.values().map(|pod| pod.unsupported).sum();
        let frozen = targets.len() - probed + unsupported;
        let unreported = self.pods.iter().filter_map(|(uid, pod)| Some((uid.clone(), pod.cause?))).collect();
        let stage = self.stage;
        self.report.send_replace(OutageReport { stage, targets, probed, frozen, unreported, needs_node });
    }
}

fn has_mark(base: Option<&Base>) -> bool {
    base.is_some_and(|base| base.origin != BaseOrigin::Kubelet && is_marked(&base.status.pod))
}

/// The readiness of the started containers in a report. Without a result, the container of a marked pod would keep the
/// readiness that it was last shown with.
fn results_of_kubelet(report: &[u8]) -> Vec<ProbeResult> {
    let status = v1::PodStatus::decode(status_of(report).unwrap_or_default()).unwrap_or_default();
    let entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    let result = |entry: &v1::ContainerStatus| {
        let (_, id) = entry.container_id().split_once("://")?;
        Some(ProbeResult { container: id.into(), kind: ProbeKind::Readiness, has_passed: entry.ready() })
    };
    entries.filter(|entry| entry.started()).filter_map(result).collect()
}
