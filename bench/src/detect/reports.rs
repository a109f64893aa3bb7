//! Compares what a watch reports about containers with what happened to them. No I/O.

use std::collections::HashMap;
use std::time::Instant;

use anyhow::{bail, ensure};
use pods_api_proto::k8s::io::api::core::v1::Pod;
use pods_api_proto::v1alpha1::EventType;
use pods_bench::measure::{Latency, LatencySummary};

/// What an event reports about a container.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) at: Instant,
    pub(super) uid: String,
    pub(super) container: String,
    pub(super) state: ReportedState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportedState {
    Running,
    Ended,
    PodDeleted,
}

/// What happened to a container, and what the watch reported.
#[derive(Clone, Copy, Debug, Default)]
struct ContainerHistory {
    /// When the bench killed it. Read just before the signal.
    killed: Option<Instant>,
    /// When its process had ended.
    ended: Option<Instant>,
    is_reported_running: bool,
    /// When the watch first reported its end.
    end_reported: Option<Instant>,
}

/// All containers, and the false reports.
#[derive(Debug, Default)]
pub(super) struct Reports {
    containers: HashMap<String, ContainerHistory>,
    pub(super) false_reports: Vec<String>,
}

impl Reports {
    pub(super) fn record_kill(&mut self, container: &str, killed: Instant, ended: Instant) {
        let history = self.containers.entry(container.to_owned()).or_default();
        history.killed = Some(killed);
        history.ended = Some(ended);
        // The report can arrive before this call, but not before the kill.
        if history.end_reported.is_some_and(|reported| reported < killed) {
            self.false_reports.push(format!("container {container} has ended before it was killed"));
        }
    }

    pub(super) fn add(&mut self, report: Report) {
        let Report { at, uid, container, state } = report;
        let history = self.containers.entry(container.clone()).or_default();
        let problem = match state {
            // No pod is deleted during the measurement.
            ReportedState::PodDeleted => "is deleted",
            ReportedState::Running if history.end_reported.is_some() => "runs again",
            ReportedState::Running => {
                history.is_reported_running = true;
                return;
            }
            ReportedState::Ended => {
                history.end_reported.get_or_insert(at);
                return;
            }
        };
        self.false_reports.push(format!("pod {uid}, container {container}: {problem}"));
    }

    pub(super) fn is_reported_running(&self, container: &str) -> bool {
        self.containers.get(container).is_some_and(|history| history.is_reported_running)
    }

    pub(super) fn is_reported_ended(&self, container: &str) -> bool {
        self.containers.get(container).is_some_and(|history| history.end_reported.is_some())
    }

    /// Returns the number of killed containers whose end was not reported, and the latency of the others from
    /// the kill.
    pub(super) fn outcome(&self) -> (usize, LatencySummary) {
        let mut missing = 0;
        let mut latency = Latency::new();
        for history in self.containers.values() {
            let Some(killed) = history.killed else { continue };
            match history.end_reported {
                Some(reported) => latency.record(reported - killed),
                None => missing += 1,
            }
        }
        (missing, latency.summary())
    }

    /// Fails if the watch has missed an end, or has reported something that did not happen.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        if let Some(report) = self.false_reports.first() {
            bail!("false report: {report}");
        }
        let (missing, _) = self.outcome();
        ensure!(missing == 0, "{missing} exits were not reported");
        Ok(())
    }

    /// Returns a percentile of the time from the end of the process to the report, which is negative if the
    /// report came first. `None` without reports.
    pub(super) fn micros_after_end(&self, percentile: usize) -> Option<f64> {
        let delays = self.containers.values().filter_map(|history| {
            let killed = history.killed?;
            let micros = |at: Instant| (at - killed).as_nanos() as f64 / 1e3;
            Some(micros(history.end_reported?) - micros(history.ended?))
        });
        let mut delays: Vec<_> = delays.collect();
        delays.sort_by(f64::total_cmp);
        delays.get((delays.len() * percentile).div_ceil(100).checked_sub(1)?).copied()
    }
}

/// Returns what an event reports about the containers of its pod.
pub(super) fn read_event(kind: EventType, pod: Pod, at: Instant) -> Vec<Report> {
    let uid = pod.metadata.unwrap_or_default().uid.unwrap_or_default();
    let report = |container, state| Report { at, uid: uid.clone(), container, state };
    if kind == EventType::Deleted {
        return vec![report(String::new(), ReportedState::PodDeleted)];
    }
    let without_scheme = |id: Option<String>| {
        let id = id.unwrap_or_default();
        id.rsplit("://").next().unwrap_or_default().to_owned()
    };
    let statuses = pod.status.unwrap_or_default().container_statuses;
    let reports = statuses.into_iter().filter_map(|status| {
        let state = status.state?;
        match (state.running, state.terminated) {
            (Some(_), _) => Some(report(without_scheme(status.container_id), ReportedState::Running)),
            (None, Some(ended)) => {
                let id = ended.container_id.or(status.container_id);
                Some(report(without_scheme(id), ReportedState::Ended))
            }
            (None, None) => None,
        }
    });
    reports.collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn add(reports: &mut Reports, container: &str, state: ReportedState, at: Instant) {
        reports.add(Report { at, uid: "u".into(), container: container.into(), state });
    }

    #[test]
    fn report_is_timed_from_the_kill_and_from_the_end_of_the_process() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut reports = Reports::default();
        add(&mut reports, "a", ReportedState::Running, at(0));
        assert!(reports.is_reported_running("a") && !reports.is_reported_ended("a"));
        reports.record_kill("a", at(10), at(11));
        // Sent before the end.
        add(&mut reports, "a", ReportedState::Running, at(12));
        add(&mut reports, "a", ReportedState::Ended, at(14));
        add(&mut reports, "a", ReportedState::Ended, at(20));
        reports.record_kill("b", at(30), at(31));
        let (missing, latency) = reports.outcome();
        assert_eq!((missing, latency.count, reports.false_reports.len()), (1, 1, 0));
        assert!(latency.p50.abs_diff(4_000_000) < 10_000, "{}", latency.p50);
        reports.record_kill("c", at(40), at(43));
        add(&mut reports, "c", ReportedState::Ended, at(41));
        assert_eq!([50, 99].map(|percentile| reports.micros_after_end(percentile)), [Some(-2e3), Some(3e3)]);
        assert_eq!(Reports::default().micros_after_end(50), None);
    }

    #[test]
    fn lost_exit_or_false_report_is_a_failure() {
        let now = Instant::now();
        let mut reports = Reports::default();
        reports.record_kill("a", now, now);
        assert_eq!(reports.check().unwrap_err().to_string(), "1 exits were not reported");
        add(&mut reports, "a", ReportedState::Ended, now);
        reports.check().unwrap();
        add(&mut reports, "a", ReportedState::Running, now);
        assert_eq!(reports.check().unwrap_err().to_string(), "false report: pod u, container a: runs again");
    }

    #[test]
    fn reports_of_what_did_not_happen_are_false() {
        let start = Instant::now();
        let mut reports = Reports::default();
        add(&mut reports, "a", ReportedState::Ended, start);
        reports.record_kill("a", start + Duration::from_millis(5), start + Duration::from_millis(6));
        assert_eq!(reports.false_reports, ["container a has ended before it was killed"]);
        add(&mut reports, "a", ReportedState::Running, start);
        add(&mut reports, "", ReportedState::PodDeleted, start);
        assert_eq!(
            reports.false_reports[1..],
            ["pod u, container a: runs again", "pod u, container : is deleted"]
        );
    }
}
