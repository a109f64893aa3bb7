//! Finds the parts of the server that hang. A hang has no error, so these checks look at the age of the last
//! success.
//!
//! In a large fleet, some node always has a problem of its own. A running server keeps answering through each
//! of these, and a check reports all but the first:
//!
//! - The node has no free PIDs. The server works as usual, because it starts all threads at its start. A new
//!   server or a credential plugin cannot start.
//! - The disk is stalled or frozen. The server answers all requests, also with new tokens, but saves nothing.
//!   A new server waits for the disk.
//! - The clock is wrong, or the node was paused. The server lets the API server decide about tokens.
//! - DNS is slow or fails. The server connects to the last known addresses of the API server. A new server
//!   waits for its first DNS lookup.
//! - A credential plugin hangs. The server cannot reconnect its watch. It stops the plugin after a minute,
//!   and runs it again.
//! - The shim of a pod hangs. The server keeps the last status of that pod, and shows its exits. Other pods
//!   stay current.

use std::time::{Duration, Instant};

use pods_api_core::pod::SourceId;
use pods_api_process::durations::format_age;

/// A stall of a disk that is shorter harms nobody.
const MAX_WRITE_TIME: Duration = Duration::from_secs(10);
/// The `kernel` thread scans every five minutes.
const MAX_SCAN_AGE: Duration = Duration::from_secs(420);

/// Describes a source whose last success is clearly older than its longest interval.
pub(super) fn source(source: SourceId, last: Option<Instant>, now: Instant) -> Option<String> {
    let (seconds, advice) = match source {
        // A watch without events is renewed after at most ten minutes.
        SourceId::ApiServer => (720, "check the API server"),
        SourceId::Upstream => (720, "check the kubelet"),
        SourceId::Manifest => (60, "check the disk of the manifests"),
        SourceId::Cri => (90, "check the container runtime"),
    };
    let age = age_beyond(last, Duration::from_secs(seconds), now)?;
    Some(format!("overdue: nothing has been read for {age}; {advice}"))
}

/// Describes a write to the state directory that has not ended.
pub(super) fn write(begun: Option<Instant>, now: Instant) -> Option<String> {
    let age = age_beyond(begun, MAX_WRITE_TIME, now)?;
    Some(format!(
        "overdue: a write has waited for {age}, so nothing is saved; check the disk, and whether its file system is frozen"
    ))
}

pub(super) fn scan(last: Option<Instant>, now: Instant) -> Option<String> {
    let age = age_beyond(last, MAX_SCAN_AGE, now)?;
    Some(format!("overdue: the thread hangs, and has not scanned the cgroups for {age}; restart pods-api"))
}

fn age_beyond(since: Option<Instant>, limit: Duration, now: Instant) -> Option<String> {
    since.filter(|since| now.duration_since(*since) > limit).map(|since| format_age(since, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_success_is_overdue() {
        let last = Instant::now();
        let after = |seconds| source(SourceId::Manifest, Some(last), last + Duration::from_secs(seconds));
        assert_eq!(after(25), None);
        assert!(after(61).is_some_and(|text| text.contains("the disk of the manifests")));
        assert_eq!(write(None, last + MAX_SCAN_AGE), None, "nothing is being written");
    }
}
