//! Decides the status of a pod from everything that is known of it. The store asks only [`decide`].

use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use pods_api_wire::{Mask, PodView, decode, with_future_fields};
use prost::{DecodeError, Message as _};

use super::choice::is_behind;
use super::divergence::{ComparedField, divergence};
use super::forgotten::begins_again;
use super::view::RuntimePod;
use super::{
    ProbePlan, StatusInputs, agreement, derive, entry, needs_list, node_controller, probe_plan, reboot, v1,
};
use crate::pod::outage::Probing;
use crate::pod::{BaseOrigin, Now, ReportedStatus, status_of};

/// What is known of a container runtime as a whole.
#[derive(Debug, Clone, Default)]
pub struct RuntimeFacts {
    /// The scheme of its container IDs.
    pub name: String,
    /// Whether the runtime at this socket had the node's pods when they were saved.
    pub had_pods: bool,
    /// When the node has booted, on the monotonic clock, because the other one can be set.
    pub booted: Option<std::time::Instant>,
}

/// Everything that is known of one pod.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodEvidence<'a> {
    /// The encoded Pod of the source.
    pub pod: &'a [u8],
    /// The last status that the kubelet reported.
    pub base: Option<&'a ReportedStatus>,
    pub origin: BaseOrigin,
    /// The encoded Pod that clients got last.
    pub shown: Option<&'a [u8]>,
    /// Whether they got it from an earlier process.
    pub is_shown_saved: bool,
    /// The pod in the container runtime. `None` if that has not been read.
    pub runtime: Option<(&'a RuntimePod, &'a RuntimeFacts)>,
    /// Whether the runtime has had one of the sources' pods.
    pub is_runtime_confirmed: bool,
    /// Whether the status [is disputed](StatusDecision::dispute) for longer than a report can be late.
    pub is_dispute_over: bool,
    /// Whether the kubelet will report the pod, even if there is no `base` yet.
    pub expects_report: bool,
    /// Whether the kubelet has reported the phase `Running` since the pod was last shown as pending.
    pub is_running_reported: bool,
    /// `None` unless this server probes the pod.
    pub probing: Option<&'a Probing>,
    /// The node's own addresses. Empty until a source reports them.
    pub node_addresses: &'a [IpAddr],
    pub now: Now,
}

/// The result of [`decide`].
#[derive(Debug, Default)]
pub struct StatusDecision {
    /// The encoded PodStatus to serve. `None` if the pod keeps that of its source.
    pub status: Option<Bytes>,
    /// Whether the runtime must be read again, because the kubelet may know a container or a sandbox that
    /// the last read lacks.
    pub needs_read: bool,
    /// How long to wait for a newer report, if kubelet and runtime agree, and only what was shown before
    /// makes the status differ.
    pub dispute: Option<Duration>,
    /// The probes to run from now on. `None` unless this server probes the pod.
    pub probes: Option<ProbePlan>,
    /// A comparison of the rules with a status of the kubelet that has just arrived.
    pub comparison: Option<[ComparedField; 12]>,
    /// Why the pod or the kubelet's status cannot be decoded. That status is then served as it is.
    pub error: Option<DecodeError>,
}

/// Decides the status of a pod. Has no side effects, and reads no clock.
pub(crate) fn decide(evidence: &PodEvidence<'_>) -> StatusDecision {
    apply_rules(evidence)
        .unwrap_or_else(|error| StatusDecision { error: Some(error), ..as_reported(evidence) })
}

/// The decision to serve the kubelet's status as it is. Without a `base`, the pod keeps that of its source.
fn as_reported(evidence: &PodEvidence<'_>) -> StatusDecision {
    let status = evidence.base.and_then(|base| Some(base.pod.slice_ref(status_of(&base.pod)?)));
    StatusDecision { status, ..StatusDecision::default() }
}

/// Decodes the evidence, and decides the pod's status from it. Fails if the pod or the kubelet's status
/// cannot be decoded.
fn apply_rules(evidence: &PodEvidence<'_>) -> Result<StatusDecision, DecodeError> {
    // The kubelet's report needs no edit if this server knows nothing itself, and clients have it already.
    let encoded = EncodedStatuses::of(evidence);
    let has_own_facts = evidence.runtime.is_some() || evidence.probing.is_some();
    if !has_own_facts && encoded.report == encoded.shown {
        return Ok(as_reported(evidence));
    }

    let reported = encoded.report.map(decode::status).transpose()?;
    let previous = decode_previous(evidence, encoded.shown, reported.as_ref());
    // Decoding the spec costs the most, and the rules need it only if they may have to edit the report.
    let needs_spec = has_own_facts || is_report_behind(reported.as_ref(), previous.as_ref());
    let pod = if needs_spec { decode_for_rules(evidence.pod)? } else { v1::Pod::default() };

    // If a kubelet is cut off, the node controller marks its pods as not ready. While this server ignores
    // that mark, the rules start from a copy of the report without it.
    let unmarked = report_without_mark(evidence, &pod, reported.as_ref(), previous.as_ref());
    let without_runtime = StatusInputs {
        base: unmarked.as_ref().or(reported.as_ref()),
        is_marked: unmarked.is_some(),
        origin: evidence.origin,
        previous: previous.as_ref(),
        node_addresses: evidence.node_addresses,
        ..StatusInputs::without_runtime(&pod, evidence.now)
    };
    Ok(decide_decoded(evidence, &encoded, reported.as_ref(), &without_runtime))
}

/// Decodes a pod without the large parts that no rule reads. The rules get each status separately.
fn decode_for_rules(pod: &[u8]) -> Result<v1::Pod, DecodeError> {
    const UNREAD: &str = "status,spec.volumes,spec.containers.env,spec.initContainers.env";
    static READ: LazyLock<Mask> =
        LazyLock::new(|| Mask::All.difference(&Mask::parse(UNREAD).expect("these are fields of a Pod")));

    let mut read = Vec::with_capacity(pod.len());
    match READ.project(pod, &mut read) {
        Ok(()) => decode::pod(&read),
        // The decoder says what is wrong with the pod.
        Err(_) => decode::pod(pod),
    }
}

/// Derives the status to serve, and the other parts of the decision.
///
/// `reported` is the kubelet's decoded report. `without_runtime` has all inputs of the rules except what the
/// container runtime knows.
fn decide_decoded(
    evidence: &PodEvidence<'_>,
    encoded: &EncodedStatuses<'_>,
    reported: Option<&v1::PodStatus>,
    without_runtime: &StatusInputs<'_>,
) -> StatusDecision {
    // A node can have several runtimes. The status follows ours only if it can be the kubelet's.
    let with_runtime = add_runtime(evidence, without_runtime);
    let inputs = match &with_runtime {
        Some(with_runtime) if is_kubelets_runtime(evidence, with_runtime) => with_runtime,
        _ => without_runtime,
    };

    // Kubelet and runtime can agree on a status that takes back what clients already got. The report may just
    // be late, so the decision first only asks the caller to wait. If no newer report settles the dispute,
    // the caller asks again with `is_dispute_over`, and the agreed status wins.
    let mut status = derive(inputs);
    let mut dispute = None;
    if let Some(agreed) = agreement::other_status(inputs, &status) {
        if evidence.is_dispute_over {
            status = agreed;
        } else {
            dispute = Some(agreement::wait(evidence.origin, &status, &agreed));
        }
    }

    let is_as_reported = reported == Some(&status);
    let served =
        if is_as_reported { as_reported(evidence).status } else { encoded.encode(&status, reported, inputs) };
    StatusDecision {
        status: served,
        needs_read: with_runtime.as_ref().is_some_and(|inputs| needs_list(inputs, &status)),
        dispute,
        probes: evidence.probing.map(|_| probe_plan::plan(inputs, reported, &status)),
        comparison: with_runtime.as_ref().and_then(compare_new_report),
        error: None,
    }
}

/// The two statuses that a decision starts from, each as an encoded PodStatus.
struct EncodedStatuses<'a> {
    /// The kubelet's report.
    report: Option<&'a [u8]>,
    /// The status that clients got last. It counts only together with a report or a runtime.
    shown: Option<&'a [u8]>,
}

impl<'a> EncodedStatuses<'a> {
    fn of(evidence: &PodEvidence<'a>) -> Self {
        let report = match (evidence.base, evidence.runtime) {
            (Some(base), _) => status_of(&base.pod),
            // Without a runtime, the status that came with the pod is all there is.
            (None, None) => status_of(evidence.pod),
            (None, Some(_)) => None,
        };
        let counts_shown = report.is_some() || evidence.runtime.is_some();
        let shown = if counts_shown { evidence.shown.and_then(status_of) } else { None };
        Self { report, shown }
    }

    /// Encodes a derived `status` that differs from the kubelet's report. `reported` is the decoded report.
    ///
    /// The result is always `Some`, because `inputs.previous` was decoded from `self.shown`.
    fn encode(
        &self,
        status: &v1::PodStatus,
        reported: Option<&v1::PodStatus>,
        inputs: &StatusInputs<'_>,
    ) -> Option<Bytes> {
        // Without a runtime, a late report can leave the status as clients got it last. They then keep the
        // same bytes, including the fields that decoding drops.
        let keeps_shown_bytes = !inputs.has_runtime && inputs.previous == Some(status);
        if keeps_shown_bytes {
            return self.shown.map(Bytes::copy_from_slice);
        }

        let encoded = status.encode_to_vec();
        // Decoding drops the fields of a newer Kubernetes. If the decoded report has another length than the
        // original, it may have lost such fields, so copy them from the original.
        if let Some(report) = self.report
            && reported.is_some_and(|reported| reported.encoded_len() != report.len())
        {
            return Some(with_future_fields(&encoded, report).into());
        }
        Some(encoded.into())
    }
}

/// Decodes the status that clients got last. `None` if there is none, it is damaged, or it no longer counts.
fn decode_previous(
    evidence: &PodEvidence<'_>,
    shown: Option<&[u8]>,
    reported: Option<&v1::PodStatus>,
) -> Option<v1::PodStatus> {
    let previous = decode::status(shown?).ok()?;
    if is_of_removed_manifest(evidence, reported, &previous) {
        return None;
    }
    Some(previous)
}

/// Whether there is a report, and it takes back something that was shown.
fn is_report_behind(reported: Option<&v1::PodStatus>, previous: Option<&v1::PodStatus>) -> bool {
    reported.zip(previous).is_some_and(|(reported, previous)| is_behind(reported, previous))
}

/// Returns the report without the node controller's mark. `None` if the report counts as it is.
fn report_without_mark(
    evidence: &PodEvidence<'_>,
    pod: &v1::Pod,
    reported: Option<&v1::PodStatus>,
    previous: Option<&v1::PodStatus>,
) -> Option<v1::PodStatus> {
    if !evidence.probing?.ignores_mark {
        return None;
    }
    let mut report = reported?.clone();
    node_controller::remove_mark(pod, &mut report, previous);
    Some(report)
}

/// Returns a copy of `inputs` with the container runtime's view of the pod, and with the other evidence that
/// the rules use only together with that view. `None` if the runtime has not been read.
fn add_runtime<'a>(evidence: &PodEvidence<'a>, inputs: &StatusInputs<'a>) -> Option<StatusInputs<'a>> {
    let (runtime, facts) = evidence.runtime?;
    let now = evidence.now;
    let uptime = facts.booted.map(|booted| now.instant.duration_since(booted));
    let is_report_newer_than_list = evidence.base.is_some_and(|report| report.received > runtime.listed_at());
    let is_report_newer_than_read =
        evidence.base.is_some_and(|report| report.received > runtime.requested_at());
    Some(StatusInputs {
        runtime,
        runtime_name: &facts.name,
        has_runtime: true,
        is_base_newer: is_report_newer_than_list,
        is_base_newer_than_read: is_report_newer_than_read,
        booted_at: uptime.map(|uptime| now.unix_seconds - uptime.as_secs().cast_signed()),
        expects_report: evidence.expects_report,
        is_running_reported: evidence.is_running_reported,
        probe_results: evidence.probing.map(|probing| &*probing.results),
        ..*inputs
    })
}

/// Compares the rules with the kubelet's report, if that has arrived since the last read of the runtime.
fn compare_new_report(inputs: &StatusInputs<'_>) -> Option<[ComparedField; 12]> {
    if inputs.is_base_newer_than_read { divergence(inputs) } else { None }
}

/// Whether a saved status belongs to a static pod that was removed and created again while no server ran.
fn is_of_removed_manifest(
    evidence: &PodEvidence<'_>,
    base: Option<&v1::PodStatus>,
    saved: &v1::PodStatus,
) -> bool {
    evidence.is_shown_saved
        && PodView::of_metadata(evidence.pod).is_static()
        && base.is_some_and(|base| begins_again(base, saved))
}

/// Whether the runtime in `inputs` can be the one that the kubelet uses.
///
/// A node can have several runtimes, and the server may have reached the wrong one. That one lacks all
/// containers that the kubelet reports, so the rules would show them as ended.
fn is_kubelets_runtime(evidence: &PodEvidence<'_>, inputs: &StatusInputs<'_>) -> bool {
    // A runtime that has had one of the node's pods is the right one.
    if evidence.is_runtime_confirmed {
        return true;
    }

    // If the kubelet has reported no container of this pod, the runtime cannot contradict it.
    let reported_entries = inputs.base.into_iter().flat_map(entry::all);
    let mut reported_ids =
        reported_entries.map(v1::ContainerStatus::container_id).filter(|id| !id.is_empty()).peekable();
    if reported_ids.peek().is_none() {
        return true;
    }

    // The right runtime can be empty, too. It must then at least have the name that begins each reported ID,
    // as in `containerd://`.
    let has_runtimes_scheme =
        |id: &str| id.split_once("://").is_some_and(|(scheme, _)| scheme == inputs.runtime_name);
    may_have_dropped_containers(evidence, inputs) && reported_ids.all(has_runtimes_scheme)
}

/// Whether an empty runtime may have dropped the pod's containers, as runtimes can in a reboot. The signs are
/// that it had the node's pods when they were saved, or that a container of this pod ran before the boot.
fn may_have_dropped_containers(evidence: &PodEvidence<'_>, inputs: &StatusInputs<'_>) -> bool {
    let had_pods = evidence.runtime.is_some_and(|(_, facts)| facts.had_pods);
    let mut known_entries = [inputs.base, inputs.previous].into_iter().flatten().flat_map(entry::all);
    had_pods || known_entries.any(|entry| reboot::ran_in_earlier_boot(inputs, entry))
}
