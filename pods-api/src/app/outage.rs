//! The check `readiness`: whether the readiness of containers is current.
//!
//! The libraries report that readiness can be outdated while this check is degraded, or while no source has the kubelet's reports.

use crate::pod::Snapshot;
use crate::pod::outage::{MissingReport, OutageReport};
use crate::service::{CheckState, ReadinessCheck};

/// The most static pods that the check names.
const MAX_NAMED: usize = 10;

/// `has_prober` is whether the probes are turned on.
pub(super) fn check(report: &OutageReport, served: &Snapshot, has_prober: bool) -> ReadinessCheck {
    let OutageReport { stage, probed, frozen, .. } = *report;
    let counts = format!("containers probed: {probed}, frozen: {frozen}");
    let is_cut_off = report.unreported.iter().any(|(_, cause)| *cause == MissingReport::CutOff);
    let mut detail = match (stage.probes_all_pods(), probed + frozen) {
        (true, _) if !is_cut_off => format!("outage; {counts}"),
        _ if !report.unreported.is_empty() => format!("the kubelet does not report all pods; {counts}"),
        (_, 0) if has_prober => {
            "from the kubelet; pods-api probes a pod only if no report can come".to_owned()
        }
        (_, 0) => "from the kubelet; frozen in an outage, because outage probes are off".to_owned(),
        _ => format!("waiting for the kubelet after an outage; {counts}"),
    };
    if is_cut_off {
        detail += "\n    the Node's condition Ready is Unknown; check that the kubelet runs, and reaches the API server";
    }
    let marked = report.unreported.iter().filter(|(_, cause)| *cause == MissingReport::Marked).count();
    if marked > 0 {
        detail += &format!(
            "\n    the node controller has marked {marked} pods as not ready; check that the kubelet runs, and reaches the API server"
        );
    }
    let static_pods = report.unreported.iter().filter_map(|(uid, cause)| match cause {
        MissingReport::NoMirror { has_sandbox } => Some((served.get(uid.as_str())?, *has_sandbox)),
        _ => None,
    });
    for (pod, has_sandbox) in static_pods.take(MAX_NAMED) {
        let cause = match has_sandbox {
            true => "has no mirror pod, so admission may refuse that",
            false => "has neither a mirror pod nor a sandbox, so the kubelet may have rejected it",
        };
        let name = format!("{}/{}", pod.namespace(), pod.name());
        detail += &format!(
            "\n    the static pod {} {cause}; the kubelet's log has the reason",
            name.escape_debug()
        );
    }
    if frozen > 0 && has_prober {
        detail += "\n    a frozen container keeps its last readiness: it has an exec probe, a postStart hook or a probe \
                   of another host, or the probes of pods-api give no verdict";
    } else if frozen > 0 {
        detail += "\n    outage probes are off; see --outage-probes, or outageProbes.enabled in the chart";
    }
    let state =
        if frozen == 0 && report.unreported.is_empty() { CheckState::Ok } else { CheckState::Degraded };
    ReadinessCheck { name: "readiness".to_owned(), state, detail }
}
