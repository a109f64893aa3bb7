//! Turns the outcomes of one probe into its result, with the thresholds of the spec.
//!
//! A firewall or a mesh can treat this server differently from the kubelet, and that must not make a pod unready. So until
//! the probe has succeeded once, only the container's own answer counts as a failure.

use std::sync::Arc;

use super::ProbeTarget;
use crate::pod::status::ProbeResult;

/// How one run of a probe has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeOutcome {
    Success,
    /// The container's own answer: a refused connection, or after an accepted one, silence, a close or an error.
    Failure,
    /// A connection that is not accepted in time, 401, 403, or an answer that cannot be parsed. Something between this server
    /// and the container can have caused it.
    Inconclusive,
    /// A local error, a run that this server has delayed, or a response that the kubelet would discard. It never counts.
    Discarded,
}

impl ProbeOutcome {
    /// Each outcome with its name in the metrics.
    pub(crate) const ALL: [(Self, &str); 4] = [
        (Self::Success, "success"),
        (Self::Failure, "failure"),
        (Self::Inconclusive, "inconclusive"),
        (Self::Discarded, "discarded"),
    ];
}

#[derive(Debug)]
pub(super) struct ProbeTally {
    pub(super) target: Arc<ProbeTarget>,
    /// What the served status shows. The result starts from this.
    pub(super) is_shown_passed: bool,
    /// `None` until an outcome has counted.
    has_passed: Option<bool>,
    /// How many outcomes in a row have contradicted `has_passed`.
    contradictions: u32,
    has_succeeded: bool,
}

impl ProbeTally {
    pub(super) fn new(target: ProbeTarget) -> Self {
        let target = Arc::new(target);
        Self { target, is_shown_passed: false, has_passed: None, contradictions: 0, has_succeeded: false }
    }

    pub(super) fn result(&self) -> Option<ProbeResult> {
        let probe = &self.target.probe;
        Some(ProbeResult {
            has_passed: self.has_passed?,
            container: probe.container.clone(),
            kind: probe.kind,
        })
    }

    /// Counts an outcome. Returns whether the result has changed.
    pub(super) fn record(&mut self, outcome: ProbeOutcome) -> bool {
        let probe = &self.target.probe;
        let (is_success, threshold) = match outcome {
            ProbeOutcome::Success => (true, probe.success_threshold),
            ProbeOutcome::Failure => (false, probe.failure_threshold),
            ProbeOutcome::Inconclusive if self.has_succeeded => (false, probe.failure_threshold),
            ProbeOutcome::Inconclusive | ProbeOutcome::Discarded => return false,
        };
        self.has_succeeded |= is_success;
        let mut has_passed = self.has_passed.unwrap_or(self.is_shown_passed);
        self.contradictions += 1;
        if is_success == has_passed || self.contradictions >= threshold {
            (has_passed, self.contradictions) = (is_success, 0);
        }
        self.has_passed.replace(has_passed) != Some(has_passed)
    }
}
