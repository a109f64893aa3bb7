//! Turns the outcomes of one probe into its result, with the thresholds of the spec.
//!
//! A firewall or a mesh can treat this server differently from the kubelet, and its client is another one.
//! Neither must make a pod unready. So until the probe has succeeded once, only the container's own answer
//! counts as a failure.

use std::sync::Arc;

use super::ProbeTarget;
use crate::pod::status::ProbeResult;

/// How one run of a probe has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeOutcome {
    Success,
    /// The container's own answer: a refused connection, silence after an accepted one, or a bad status.
    Failure,
    /// Any other error, such as a close, an answer that cannot be parsed, or a connection that is not
    /// accepted in time; also 401 and 403. The container may not be the cause, so it counts only after a
    /// success.
    Inconclusive,
    /// A local error or limit, a run that this server has delayed, or a response that the kubelet would
    /// discard or request again. It never counts.
    Discarded,
}

impl ProbeOutcome {
    /// Each outcome with its name in the metrics.
    pub const ALL: [(Self, &str); 4] = [
        (Self::Success, "success"),
        (Self::Failure, "failure"),
        (Self::Inconclusive, "inconclusive"),
        (Self::Discarded, "discarded"),
    ];
}

#[derive(Debug)]
pub struct ProbeTally {
    pub(super) target: Arc<ProbeTarget>,
    /// What the served status shows. The result starts from this.
    pub(super) is_shown_passed: bool,
    /// `None` until an outcome has counted.
    has_passed: Option<bool>,
    /// How many outcomes in a row have contradicted `has_passed`.
    contradictions: u32,
    /// How many outcomes in a row have not counted.
    uncounted: u32,
    has_succeeded: bool,
}

impl ProbeTally {
    pub fn new(target: ProbeTarget) -> Self {
        Self {
            target: Arc::new(target),
            is_shown_passed: false,
            has_passed: None,
            contradictions: 0,
            uncounted: 0,
            has_succeeded: false,
        }
    }

    /// Whether there is no result, or the kubelet's may have changed since the last outcome that has counted.
    pub fn is_frozen(&self) -> bool {
        self.has_passed.is_none() || self.uncounted >= self.target.probe.failure_threshold
    }

    pub fn result(&self) -> Option<ProbeResult> {
        let probe = &self.target.probe;
        Some(ProbeResult {
            has_passed: self.has_passed?,
            container: probe.container.clone(),
            kind: probe.kind,
        })
    }

    /// Counts the outcome of one run of the probe. Returns whether the probe's result has changed, which
    /// includes that it has its first one.
    pub fn record(&mut self, outcome: ProbeOutcome) -> bool {
        let probe = &self.target.probe;
        let (is_success, threshold) = match outcome {
            ProbeOutcome::Success => (true, probe.success_threshold),
            ProbeOutcome::Failure => (false, probe.failure_threshold),
            // A firewall can cause such an error. So it is a failure only if this probe has reached the
            // container before.
            ProbeOutcome::Inconclusive if self.has_succeeded => (false, probe.failure_threshold),
            ProbeOutcome::Inconclusive | ProbeOutcome::Discarded => {
                self.uncounted = self.uncounted.saturating_add(1);
                return false;
            }
        };
        self.uncounted = 0;
        if is_success {
            self.has_succeeded = true;
        }

        // The result changes only after `threshold` outcomes in a row have contradicted it. The first outcome
        // is compared with what the served status shows.
        let old_result = self.has_passed;
        let mut has_passed = old_result.unwrap_or(self.is_shown_passed);
        if is_success == has_passed {
            self.contradictions = 0;
        } else {
            self.contradictions += 1;
            if self.contradictions >= threshold {
                has_passed = is_success;
                self.contradictions = 0;
            }
        }
        self.has_passed = Some(has_passed);
        self.has_passed != old_result
    }
}
