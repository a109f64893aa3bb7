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

fn as_reported(evidence: &PodEvidence<'_>) -> StatusDecision {
    let status = evidence.base.and_then(|base| Some(base.pod.slice_ref(status_of(&base.pod)?)));
    StatusDecision { status, ..StatusDecision::default() }
}

fn apply_rules(evidence: &PodEvidence<'_>) -> Result<StatusDecision, DecodeError> {
    let PodEvidence { runtime, origin, node_addresses, probing, now, .. } = *evidence;
    let probe_results = probing.map(|probing| &*probing.results);
    let report = evidence.base.map(|base| &*base.pod).or(runtime.is_none().then_some(evidence.pod));
    let report = report.and_then(status_of);
    let shown = evidence.shown.filter(|_| runtime.is_some() || report.is_some()).and_then(status_of);
    if runtime.is_none() && report == shown && probe_results.is_none() {
        return Ok(as_reported(evidence));
    }
    let base = report.map(v1::PodStatus::decode).transpose()?;
    let previous = shown.and_then(|shown| v1::PodStatus::decode(shown).ok());
    let previous = previous.filter(|previous| !is_of_removed_manifest(evidence, base.as_ref(), previous));
    let (reported, previous) = (base.as_ref(), previous.as_ref());
    // Decoding the spec costs the most, and the rules need it only to compose a status.
    let needs_spec = runtime.is_some()
        || probe_results.is_some()
        || reported.zip(previous).is_some_and(|(base, previous)| is_behind(base, previous));
    let pod = v1::Pod::decode(if needs_spec { evidence.pod } else { &[] })?;
    let mut unmarked = reported.filter(|_| probing.is_some_and(|probing| probing.ignores_mark)).cloned();
    unmarked.iter_mut().for_each(|marked| node_controller::remove_mark(&pod, marked, previous));
    let base = unmarked.as_ref().or(reported);

    let unread =
        StatusInputs { base, origin, previous, node_addresses, ..StatusInputs::without_runtime(&pod, now) };
    let received = evidence.base.map(|base| base.received);
    let read = runtime.map(|(runtime, facts)| StatusInputs {
        runtime,
        runtime_name: &facts.name,
        has_runtime: true,
        is_base_newer: received > Some(runtime.listed_at()),
        booted_at: facts
            .booted
            .map(|at| now.unix_seconds - now.instant.duration_since(at).as_secs().cast_signed()),
        expects_report: evidence.expects_report,
        is_running_reported: evidence.is_running_reported,
        probe_results,
        is_marked: unmarked.is_some(),
        ..unread
    });
    let inputs = read.filter(|read| is_kubelets_runtime(evidence, read)).unwrap_or(unread);

    let status = derive(&inputs);
    let (status, dispute) = match agreement::other_status(&inputs, &status) {
        Some(agreed) if evidence.is_dispute_over => (agreed, None),
        agreed => {
            let wait = agreed.map(|agreed| agreement::wait(origin, &status, &agreed));
            (status, wait)
        }
    };
    let encoded = match reported.zip(report) {
        Some((base, _)) if *base == status => as_reported(evidence).status,
        _ if !inputs.has_runtime && previous == Some(&status) => shown.map(Bytes::copy_from_slice),
        Some((base, report)) if base.encoded_len() != report.len() => {
            Some(with_future_fields(&status.encode_to_vec(), report).into())
        }
        _ => Some(status.encode_to_vec().into()),
    };
    Ok(StatusDecision {
        status: encoded,
        needs_read: read.is_some_and(|read| needs_list(&read, &status)),
        dispute,
        probes: probe_results.map(|_| probe_plan::plan(&inputs, reported, &status)),
        comparison: read
            .filter(|read| received > Some(read.runtime.requested_at()))
            .as_ref()
            .and_then(divergence),
        error: None,
    })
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
    let mut entries = [inputs.base, inputs.previous].into_iter().flatten().flat_map(entry::all);
    let may_have_dropped = evidence.runtime.is_some_and(|(_, facts)| facts.had_pods)
        || entries.any(|entry| reboot::ran_in_earlier_boot(inputs, entry));
    let has_its_scheme =
        |id: &str| id.split_once("://").is_some_and(|(scheme, _)| scheme == inputs.runtime_name);
    let mut ids = inputs.base.into_iter().flat_map(entry::all).map(v1::ContainerStatus::container_id);
    ids.all(|id| id.is_empty() || (may_have_dropped && has_its_scheme(id)))
}
