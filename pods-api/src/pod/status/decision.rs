//! Decides the status of a pod from everything that is known of it. The store asks only [`decide`].

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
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
use crate::wire::{PodView, with_future_fields};

/// What is known of a container runtime as a whole.
#[derive(Debug, Clone, Default)]
pub(crate) struct RuntimeFacts {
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
pub(crate) struct StatusDecision {
    /// The encoded PodStatus to serve. `None` if the pod keeps that of its source.
    pub status: Option<Bytes>,
    /// Whether the runtime must be read again, because the kubelet may know a container that the last read lacks.
    pub needs_read: bool,
    /// How long to wait for a newer report, if kubelet and runtime agree, and only what was shown before makes the status differ.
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

/// Derives the status from the evidence. Fails if the pod or the kubelet's status cannot be decoded.
fn apply_rules(evidence: &PodEvidence<'_>) -> Result<StatusDecision, DecodeError> {
    let encoded = EncodedStatuses::of(evidence);
    let has_own_facts = evidence.runtime.is_some() || evidence.probing.is_some();
    if !has_own_facts && encoded.report == encoded.shown {
        return Ok(as_reported(evidence));
    }

    let reported = encoded.report.map(v1::PodStatus::decode).transpose()?;
    let previous = decode_previous(evidence, encoded.shown, reported.as_ref());
    // Decoding the spec costs the most, and the rules need it only to compose a status.
    let needs_spec = has_own_facts || is_report_behind(reported.as_ref(), previous.as_ref());
    let pod = if needs_spec { v1::Pod::decode(evidence.pod)? } else { v1::Pod::default() };
    let unmarked = report_without_mark(evidence, &pod, reported.as_ref(), previous.as_ref());

    // The rules get the runtime's view only if that runtime can be the kubelet's.
    let without_runtime = StatusInputs {
        base: unmarked.as_ref().or(reported.as_ref()),
        is_marked: unmarked.is_some(),
        origin: evidence.origin,
        previous: previous.as_ref(),
        node_addresses: evidence.node_addresses,
        ..StatusInputs::without_runtime(&pod, evidence.now)
    };
    let with_runtime = add_runtime(evidence, &without_runtime);
    let inputs = match &with_runtime {
        Some(with_runtime) if is_kubelets_runtime(evidence, with_runtime) => with_runtime,
        _ => &without_runtime,
    };

    // If kubelet and runtime agree on another status, that one wins after a wait for a newer report.
    let mut status = derive(inputs);
    let mut dispute = None;
    if let Some(agreed) = agreement::other_status(inputs, &status) {
        if evidence.is_dispute_over {
            status = agreed;
        } else {
            dispute = Some(agreement::wait(evidence.origin, &status, &agreed));
        }
    }

    let is_as_reported = reported.as_ref() == Some(&status);
    let served = if is_as_reported {
        as_reported(evidence).status
    } else {
        encoded.encode(&status, reported.as_ref(), inputs)
    };
    Ok(StatusDecision {
        status: served,
        needs_read: with_runtime.as_ref().is_some_and(|inputs| needs_list(inputs, &status)),
        dispute,
        probes: evidence.probing.map(|_| probe_plan::plan(inputs, reported.as_ref(), &status)),
        comparison: with_runtime.as_ref().and_then(|inputs| compare_new_report(evidence, inputs)),
        error: None,
    })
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

    /// Encodes a `status` that differs from `reported`, which is the decoded report.
    fn encode(
        &self,
        status: &v1::PodStatus,
        reported: Option<&v1::PodStatus>,
        inputs: &StatusInputs<'_>,
    ) -> Option<Bytes> {
        let keeps_shown_bytes = !inputs.has_runtime && inputs.previous == Some(status);
        if keeps_shown_bytes {
            return self.shown.map(Bytes::copy_from_slice);
        }

        let encoded = status.encode_to_vec();
        // Decoding drops the fields of a newer Kubernetes, which changes the length of the report.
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
    let previous = v1::PodStatus::decode(shown?).ok()?;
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

/// Returns `inputs` with the runtime's view of the pod, and with the evidence that counts only together with
/// that view. `None` if the runtime has not been read.
fn add_runtime<'a>(evidence: &PodEvidence<'a>, inputs: &StatusInputs<'a>) -> Option<StatusInputs<'a>> {
    let (runtime, facts) = evidence.runtime?;
    let now = evidence.now;
    let uptime = facts.booted.map(|booted| now.instant.duration_since(booted));
    Some(StatusInputs {
        runtime,
        runtime_name: &facts.name,
        has_runtime: true,
        is_base_newer: evidence.base.is_some_and(|base| base.received > runtime.listed_at()),
        booted_at: uptime.map(|uptime| now.unix_seconds - uptime.as_secs().cast_signed()),
        expects_report: evidence.expects_report,
        is_running_reported: evidence.is_running_reported,
        probe_results: evidence.probing.map(|probing| &*probing.results),
        ..*inputs
    })
}

/// Compares the rules with the kubelet's report, if that has arrived since the last read of the runtime.
fn compare_new_report(evidence: &PodEvidence<'_>, inputs: &StatusInputs<'_>) -> Option<[ComparedField; 12]> {
    let is_new = evidence.base?.received > inputs.runtime.requested_at();
    if is_new { divergence(inputs) } else { None }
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

/// Whether the runtime counts where it lacks a container that the kubelet has reported.
///
/// A node can have several runtimes, and the server may have reached the wrong one. But the right one can also be
/// empty, because it has dropped the containers of the last boot.
fn is_kubelets_runtime(evidence: &PodEvidence<'_>, inputs: &StatusInputs<'_>) -> bool {
    if evidence.is_runtime_confirmed {
        return true;
    }

    let had_pods = evidence.runtime.is_some_and(|(_, facts)| facts.had_pods);
    let mut known_entries = [inputs.base, inputs.previous].into_iter().flatten().flat_map(entry::all);
    let may_have_dropped_containers =
        had_pods || known_entries.any(|entry| reboot::ran_in_earlier_boot(inputs, entry));

    // Each container that the kubelet has reported must be one that this runtime may have dropped.
    let has_its_scheme =
        |id: &str| id.split_once("://").is_some_and(|(scheme, _)| scheme == inputs.runtime_name);
    let reported_ids = inputs.base.into_iter().flat_map(entry::all).map(v1::ContainerStatus::container_id);
    reported_ids.filter(|id| !id.is_empty()).all(|id| may_have_dropped_containers && has_its_scheme(id))
}
