//! The status of the source, for `/readyz`, metrics and tests.

use std::time::{Duration, Instant};

use pods_api_process::durations::{describe_next_attempt, format_age};

/// A socket that fails for this long is a kubelet's. The server replaces that of a killed pods-api at once,
/// and that of a stopped kubelet after a minute.
const KUBELET_FAILURE: Duration = Duration::from_secs(30);

/// The state of the source at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct UpstreamReport {
    /// The number of pods in the store.
    pub pods: usize,
    /// Whether the kubelet sends changes.
    pub link: UpstreamLink,
    /// When the kubelet last listed its pods.
    pub last_list: Option<Instant>,
    /// When the pods were last listed, or the API server last confirmed that they have not changed since.
    pub current_at: Option<Instant>,
    /// Why there is no connection.
    pub problem: Option<String>,
    /// Whether that problem is a list that does not fit into the memory.
    pub is_list_refused: bool,
    /// When the next attempt to connect begins. `None` before the first one has failed.
    pub next_attempt: Option<Instant>,
    /// The number of lists, including the initial events of watches.
    pub lists: u64,
    /// The number of opened watches.
    pub watches: u64,
}

/// Whether the source is connected, and since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamLink {
    /// A watch is open.
    Connected(Instant),
    /// No kubelet serves the Pods API on this node.
    Absent,
    /// There is a kubelet, but no watch.
    Failing(Instant),
}

impl UpstreamReport {
    /// The report before the first connection.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            pods: 0,
            link: UpstreamLink::Failing(now),
            last_list: None,
            current_at: None,
            problem: None,
            is_list_refused: false,
            next_attempt: None,
            lists: 0,
            watches: 0,
        }
    }

    /// Whether a kubelet has served the Pods API. It may have stopped before this server started.
    pub(super) fn had_kubelet(&self, now: Instant) -> bool {
        self.lists > 0 || matches!(self.link, UpstreamLink::Failing(since) if now >= since + KUBELET_FAILURE)
    }

    /// Describes the source in one line.
    pub fn summary(&self, now: Instant) -> String {
        let (connection, since) = match self.link {
            UpstreamLink::Connected(since) => ("connected", since),
            UpstreamLink::Failing(since) => ("not connected", since),
            UpstreamLink::Absent => {
                let problem = self.problem.as_deref().unwrap_or_default();
                return format!(
                    "not used, no kubelet serves the Pods API ({problem}); probe results arrive later, through the API \
                     server; with Kubernetes 1.37 or later, check that the kubelet runs"
                );
            }
        };

        let mut text = format!("{} pods, {connection} for {}", self.pods, format_age(since, now));
        if let Some(last) = self.last_list {
            text = format!("{text}, last list {} ago", format_age(last, now));
        }
        if let UpstreamLink::Failing(_) = self.link {
            text = format!("{text}, {}", describe_next_attempt(self.next_attempt, now));
        }
        if let Some(problem) = &self.problem {
            text = format!("{text}; {problem}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_that_fails_for_long_is_that_of_a_kubelet() {
        let start = Instant::now();
        let failing = UpstreamReport::new(start);
        assert!(!failing.had_kubelet(start + Duration::from_secs(2)));
        let later = start + Duration::from_secs(60);
        assert!(failing.had_kubelet(later));
        assert!(!UpstreamReport { link: UpstreamLink::Absent, ..failing }.had_kubelet(later));
    }
}
