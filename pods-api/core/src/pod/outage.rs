//! Keeps the readiness of a pod current while the kubelet's report of it cannot arrive.
//!
//! [`Outage::probing`] decides that for each pod. The main case is an *outage*: neither the API server nor
//! the kubelet's Pods API answers, or the [`node`] shows that the kubelet is cut off. [`stage`] says when one
//! begins and ends. Each decision about such a pod also plans its probes. The `readiness` thread gets them in
//! an [`OutageReport`], runs them, and sends back each outcome. [`tally`] turns the outcomes into results,
//! which are evidence for the next decision. The store's thread owns this state. No I/O and no clock.
//!
//! Readiness can still be wrong in some rare cases:
//!
//! - **A probe of another `host` than the pod IP stays frozen.** A `hostNetwork` pod may also name
//!   `localhost` or a loopback IP.
//! - **If the node was `NotReady` before its kubelet died, the probes begin up to ten minutes late**, because
//!   the node controller then marks no pod.
//! - **A pod that closes each connection keeps its readiness**, if it does so before the first successful
//!   probe of this server.
//! - **A full etcd is not noticed at all.** The kubelet cannot write its reports, but the API server keeps
//!   answering reads.

mod node;
mod stage;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_proto::k8s::io::api::core::v1;
use pods_api_wire::{PodView, decode};
use tokio::sync::watch;

use super::id::PodUid;
use super::reported::{Base, BaseOrigin, has_final_phase, is_ready, start_time, status_of};
use super::status::{ContainerProbe, ProbeKind, ProbePlan, ProbeResult, RuntimePod, is_marked};
use super::update::SourcePod;
pub use node::NodeReadiness;
use node::{NodeEvidence, WrittenReadiness};
pub(crate) use stage::OutageStage;
pub use tally::{ProbeOutcome, ProbeTally};

/// How long the kubelet may take to create the mirror of a static pod, and to report there.
const MIRROR_TIME: Duration = Duration::from_secs(30);

/// Why the kubelet's report of one pod cannot arrive, even if the API server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingReport {
    /// The Node's `Ready` is `Unknown`: the kubelet is dead or cut off.
    CutOff,
    /// The pod has the node controller's mark, and the Node cannot be read. The kubelet may be dead or cut
    /// off.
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

/// The wait of a static pod for a report in its mirror.
#[derive(Debug, Clone, Copy)]
enum MirrorWait {
    Until(Instant),
    Over,
}

impl MirrorWait {
    /// When the wait ends. `None` if it is over.
    fn end(self) -> Option<Instant> {
        match self {
            Self::Until(end) => Some(end),
            Self::Over => None,
        }
    }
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
pub struct ProbeTarget {
    pub pod: PodUid,
    pub probe: ContainerProbe,
}

/// One run of a probe.
pub type ProbeRun = (Arc<ProbeTarget>, ProbeOutcome);

/// The probes to run, and what they achieve.
#[derive(Debug, Default, Clone)]
pub struct OutageReport {
    pub stage: OutageStage,
    pub targets: Vec<Arc<ProbeTarget>>,
    /// The containers whose readiness follows the probes of this server.
    pub probed: usize,
    /// The containers that keep their last readiness, because the probes of this server give no verdict.
    pub frozen: usize,
    pub unreported: Vec<(PodUid, MissingReport)>,
    /// Whether the source `apiserver` should poll the [`NodeReadiness`].
    pub needs_node: bool,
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
    /// The static pods without a report. Each waits for [`MIRROR_TIME`].
    mirrorless: BTreeMap<PodUid, MirrorWait>,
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
            if wait.end().is_some_and(|end| end <= now) {
                *wait = MirrorWait::Over;
                has_ended_wait = true;
            }
        }
        has_ended_wait
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.mirrorless.values().filter_map(|wait| wait.end()).chain(self.stage.end()).min()
    }

    /// Decides whether the kubelet's last report of a pod (`base`) still has the pod's current readiness.
    ///
    /// Returns `None` if it has. Otherwise, returns why not, and the results of probes that replace it.
    /// `shown` is the encoded Pod that clients got last.
    ///
    /// A report is *marked* if the node controller has set the pod's `Ready` to false, because it did not
    /// hear from the kubelet.
    pub(super) fn probing(
        &mut self,
        pod: &SourcePod,
        base: Option<&Base>,
        shown: Option<&[u8]>,
        runtime: Option<&RuntimePod>,
        now: Instant,
    ) -> Option<Probing> {
        // The readiness of all pods in the API server decides whether the Node is polled.
        self.node.set_pod(&pod.uid, self.written_readiness(base));

        let report_state = self.report_state(pod, base, shown, runtime, now);
        let probed_pod = self.pods.get(&pod.uid);
        let state = match (report_state, self.node_state()) {
            (ReportState::Finished, _) => return None,
            // The Node's `Ready` is `Unknown`, so no pod gets a report.
            (_, NodeState::CutOff) => ProbingState::Missing(MissingReport::CutOff),
            (ReportState::NoMirror { has_sandbox }, _) => {
                ProbingState::Missing(MissingReport::NoMirror { has_sandbox })
            }
            // The pod is marked, and the Node does not show that the kubelet is back.
            (ReportState::Marked, _) if self.node.readiness != NodeReadiness::Reported => {
                ProbingState::Missing(MissingReport::Marked)
            }
            (_, NodeState::Outage) => ProbingState::Outage,
            // After an outage, the probes continue until the kubelet's report agrees with them.
            (_, NodeState::Unsettled) if probed_pod.is_some_and(|pod| pod.was_in_outage) => {
                ProbingState::Confirming
            }
            // The kubelet is back, and only the mark has remained.
            (ReportState::Marked, NodeState::Healthy | NodeState::Unsettled) => ProbingState::OldMark,
            (ReportState::Plain, NodeState::Healthy | NodeState::Unsettled) => return None,
        };

        // Apart from an old mark, such a report is current, so the kubelet's own results count. In the other
        // states, those of this server's probes do.
        let results = if state == ProbingState::OldMark {
            results_of_kubelet(base.map_or(&[], |base| &base.status.pod))
        } else {
            probed_pod.iter().flat_map(|pod| &pod.probes).filter_map(ProbeTally::result).collect()
        };
        // If the probes are turned off, clients see the mark as kubectl does, except around an outage.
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

    /// Classifies the kubelet's last report of a pod (`base`). `shown` is the encoded Pod that clients got
    /// last.
    ///
    /// A static pod gets its reports through its mirror pod. The first call that finds no report there starts
    /// a wait of [`MIRROR_TIME`], and only calls after that wait return [`ReportState::NoMirror`].
    fn report_state(
        &mut self,
        pod: &SourcePod,
        base: Option<&Base>,
        shown: Option<&[u8]>,
        runtime: Option<&RuntimePod>,
        now: Instant,
    ) -> ReportState {
        // The wait is put back below only if the pod still lacks its mirror. Each return before that ends it.
        let earlier_wait = self.mirrorless.remove(&pod.uid);

        // The kubelet stops the sandbox of a finished pod. The phase alone is not enough: after a graceful
        // node shutdown, the kubelet can run such a pod again in a new sandbox.
        let lacks_ready_sandbox = runtime.is_none_or(|runtime| runtime.active_sandbox().is_none());
        if lacks_ready_sandbox && shown.is_some_and(has_final_phase) {
            return ReportState::Finished;
        }

        // The usual case: the pod does not lack a mirror. Without a runtime, a missing mirror is ignored,
        // too.
        let Some(runtime) = runtime.filter(|_| self.lacks_mirror(pod, base)) else {
            // The mark is the `Ready=False` that the node controller sets if it does not hear from the
            // kubelet.
            return if has_mark(base) { ReportState::Marked } else { ReportState::Plain };
        };

        let wait = earlier_wait.unwrap_or(MirrorWait::Until(now + MIRROR_TIME));
        self.mirrorless.insert(pod.uid.clone(), wait);

        // Without a report, the phase of a finished pod can stay `Running`. So the pod counts as finished if
        // it has had containers, and its sandbox has stopped.
        if lacks_ready_sandbox && !runtime.containers().is_empty() {
            return ReportState::Finished;
        }
        match wait {
            MirrorWait::Until(_) => ReportState::Plain,
            MirrorWait::Over => ReportState::NoMirror { has_sandbox: !runtime.is_absent() },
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

    /// Starts, replaces or stops this server's probes of a pod, after the pod's status has been decided.
    ///
    /// `probing` says why the kubelet's report lacks the current readiness, and `plan` has the probes that
    /// the decision asks for. If either is `None`, the pod needs no probes.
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
            // The report is current, except for a `Ready=False` that the node controller has left behind.
            ProbingState::OldMark => self.stop_probes(uid),
            // The outage is over, and the kubelet's report agrees with the probes.
            ProbingState::Confirming if plan.is_confirmed => self.stop_probes(uid),
            // An outage concerns the whole node, so no cause is recorded for the single pod.
            ProbingState::Confirming | ProbingState::Outage => self.replace_probes(uid, plan, None),
            ProbingState::Missing(cause) => self.replace_probes(uid, plan, Some(cause)),
        }
    }

    /// Replaces the probes of a pod with those of `plan`. A probe that stays the same keeps its tally, which
    /// has its result so far.
    ///
    /// `cause` is why the kubelet's report of this pod is missing. It is `None` if the only reason is an
    /// outage of the sources.
    fn replace_probes(&mut self, uid: &PodUid, plan: ProbePlan, cause: Option<MissingReport>) {
        let pod = self.pods.entry(uid.clone()).or_default();
        let mut old = std::mem::take(&mut pod.probes);
        for (probe, is_shown_passed) in plan.probes {
            let mut tally = match old.iter().position(|tally| tally.target.probe == probe) {
                Some(index) => old.swap_remove(index),
                None => ProbeTally::new(ProbeTarget { pod: uid.clone(), probe }),
            };
            // Until an outcome has counted, the result starts from what the served status shows.
            tally.is_shown_passed = is_shown_passed;
            pod.probes.push(tally);
        }

        pod.unsupported = plan.unsupported;
        pod.cause = cause;
        // If a pod is probed in an outage, its probes continue afterwards, until a report confirms them.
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

    /// Sends a new [`OutageReport`] to the other threads, if anything has changed. It has the probes to run,
    /// and the numbers for `doctor` and the metrics.
    pub(super) fn publish(&mut self) {
        // The Node must be polled while its kubelet may have been cut off, or may have come back.
        let needs_node = self.node.may_change();
        if !self.has_changes && needs_node == self.report.borrow().needs_node {
            return;
        }
        self.has_changes = false;

        let probes = self.pods.values().flat_map(|pod| &pod.probes);
        let targets: Vec<_> = probes.clone().map(|tally| tally.target.clone()).collect();
        // A container is frozen if it keeps its last readiness: its probe gives no verdict, or this server
        // cannot run that probe (`unsupported`). Each container has at most one probe.
        let probed = probes.filter(|tally| !tally.is_frozen()).count();
        let unsupported: usize = self.pods.values().map(|pod| pod.unsupported).sum();
        let frozen = targets.len() - probed + unsupported;

        // The pods for which a reason is recorded why the kubelet's report is missing.
        let unreported = self.pods.iter().filter_map(|(uid, pod)| Some((uid.clone(), pod.cause?))).collect();
        let stage = self.stage;
        self.report.send_replace(OutageReport { stage, targets, probed, frozen, unreported, needs_node });
    }
}

fn has_mark(base: Option<&Base>) -> bool {
    base.is_some_and(|base| base.origin != BaseOrigin::Kubelet && is_marked(&base.status.pod))
}

/// The readiness of the started containers in a report. Without a result, the container of a marked pod would
/// keep the readiness that it was last shown with.
fn results_of_kubelet(report: &[u8]) -> Vec<ProbeResult> {
    let status = decode::status(status_of(report).unwrap_or_default()).unwrap_or_default();
    let entries = status.init_container_statuses.iter().chain(&status.container_statuses);
    let result = |entry: &v1::ContainerStatus| {
        let (_, id) = entry.container_id().split_once("://")?;
        Some(ProbeResult { container: id.into(), kind: ProbeKind::Readiness, has_passed: entry.ready() })
    };
    entries.filter(|entry| entry.started()).filter_map(result).collect()
}
