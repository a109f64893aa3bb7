//! The check `readiness`: whether the readiness of containers is current.
//!
//! The libraries report that readiness can be outdated while this check is degraded, or while no source has
//! the kubelet's reports.

use pods_api_core::pod::Snapshot;
use pods_api_core::pod::outage::{MissingReport, OutageReport};
use pods_api_core::service::{CheckState, ReadinessCheck};

/// The most static pods that the check names.
const MAX_NAMED: usize = 10;

/// Returns the check, which is degraded while a container is frozen or the kubelet does not report a pod.
/// `has_prober` is whether the probes are turned on.
///
/// `is_path_unused` means that nothing shows that the kubelet reads the manifests.
pub(super) fn check(
    report: &OutageReport,
    served: &Snapshot,
    has_prober: bool,
    is_path_unused: bool,
) -> ReadinessCheck {
    // The pod of a leftover manifest never gets a report. The check of the manifests explains that.
    let mut report = report.clone();
    report
        .unreported
        .retain(|(_, cause)| !is_path_unused || *cause != MissingReport::NoMirror { has_sandbox: false });
    let report = &report;

    let mut detail = summary(report, has_prober);

    if count_unreported(report, MissingReport::CutOff) > 0 {
        detail += "\n    the Node's condition Ready is Unknown; check that the kubelet runs, and reaches the API server";
    }
    let marked = count_unreported(report, MissingReport::Marked);
    if marked > 0 {
        detail += &format!(
            "\n    the node controller has marked {marked} pods as not ready; check that the kubelet runs, and reaches the API server"
        );
    }
    detail += &static_pods_without_mirror(report, served);
    if report.frozen > 0 && has_prober {
        detail += "\n    a frozen container keeps its last readiness: it has an exec probe, a postStart hook or a probe \
                   of another host, or the probes of pods-api give no verdict";
    } else if report.frozen > 0 {
        detail += "\n    outage probes are off; see --outage-probes, or outageProbes.enabled in the chart";
    }

    let is_current = report.frozen == 0 && report.unreported.is_empty();
    let state = if is_current { CheckState::Ok } else { CheckState::Degraded };
    ReadinessCheck { name: "readiness".to_owned(), state, detail }
}

/// The first line of the check, which says where readiness comes from.
fn summary(report: &OutageReport, has_prober: bool) -> String {
    let OutageReport { stage, probed, frozen, .. } = *report;
    let counts = format!("containers probed: {probed}, frozen: {frozen}");
    let is_kubelet_cut_off = count_unreported(report, MissingReport::CutOff) > 0;

    if stage.probes_all_pods() && !is_kubelet_cut_off {
        format!("outage; {counts}")
    } else if !report.unreported.is_empty() {
        format!("the kubelet does not report all pods; {counts}")
    } else if probed + frozen > 0 {
        format!("waiting for the kubelet after an outage; {counts}")
    } else if has_prober {
        "from the kubelet; pods-api probes a pod only if no report can come".to_owned()
    } else {
        "from the kubelet; frozen in an outage, because outage probes are off".to_owned()
    }
}

fn count_unreported(report: &OutageReport, wanted: MissingReport) -> usize {
    report.unreported.iter().filter(|(_, cause)| *cause == wanted).count()
}

/// Returns a line for each served static pod that has no mirror pod, up to [`MAX_NAMED`].
fn static_pods_without_mirror(report: &OutageReport, served: &Snapshot) -> String {
    let static_pods = report.unreported.iter().filter_map(|(uid, cause)| match cause {
        MissingReport::NoMirror { has_sandbox } => Some((served.get(uid.as_str())?, *has_sandbox)),
        _ => None,
    });

    let mut lines = String::new();
    for (pod, has_sandbox) in static_pods.take(MAX_NAMED) {
        let cause = if has_sandbox {
            "has no mirror pod, so admission may refuse that"
        } else {
            "has neither a mirror pod nor a sandbox, so the kubelet may have rejected it"
        };
        let name = format!("{}/{}", pod.namespace(), pod.name());
        lines += &format!(
            "\n    the static pod {} {cause}; the kubelet's log has the reason",
            name.escape_debug()
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftover_manifest_raises_no_alert() {
        let state = |has_sandbox, is_path_unused| {
            let unreported = vec![("leftover".into(), MissingReport::NoMirror { has_sandbox })];
            let report = OutageReport { unreported, ..OutageReport::default() };
            check(&report, &Snapshot::default(), true, is_path_unused).state
        };
        assert_eq!(state(false, true), CheckState::Ok);
        assert_eq!([state(false, false), state(true, true)], [CheckState::Degraded; 2]);
    }
}
