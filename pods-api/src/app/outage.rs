//! The check `readiness`: whether the readiness of containers is current.

use crate::pod::outage::OutageReport;
use crate::service::{CheckState, ReadinessCheck};

/// `has_prober` is whether the probes are turned on.
pub(super) fn check(report: &OutageReport, has_prober: bool) -> ReadinessCheck {
    let OutageReport { stage, probed, frozen, .. } = *report;
    let mut detail = match (stage.probes_all_pods(), probed + frozen) {
        (false, 0) if has_prober => "from the kubelet; pods-api probes pods only in an outage".to_owned(),
        (false, 0) => "from the kubelet; frozen in an outage, because outage probes are off".to_owned(),
        (false, _) => {
            format!("waiting for the kubelet after an outage; containers probed: {probed}, frozen: {frozen}")
        }
        (true, _) => format!("outage; containers probed: {probed}, frozen: {frozen}"),
    };
    if frozen > 0 && has_prober {
        detail += "\n    a frozen container keeps its last readiness: it has an exec probe, a postStart hook or a probe \
                   of another host, or no probe of pods-api has reached it";
    } else if frozen > 0 {
        detail += "\n    outage probes are off; see --outage-probes, or outageProbes.enabled in the chart";
    }
    let state = if frozen == 0 { CheckState::Ok } else { CheckState::Degraded };
    ReadinessCheck { name: "readiness".to_owned(), state, detail }
}
