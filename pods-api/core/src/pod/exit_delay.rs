//! Measures the time from the exit of a container to the first event that shows it. Runs on the store's
//! thread.
//!
//! The time of an exit comes from the kernel or the container runtime. That in a status has only whole
//! seconds. Hints of the kernel have no time, so their delay begins when the thread `runtime` receives them.

use std::time::SystemTime;

use pods_api_process::histogram::DurationHistogram;
use pods_api_wire::PodView;

use super::id::ContainerId;

/// The exits that the next publication shows for the first time.
#[derive(Debug, Default)]
pub(super) struct NewExits {
    /// When the server became ready. The delay of an earlier exit would measure how long no server ran.
    ready_at: Option<SystemTime>,
    times: Vec<SystemTime>,
}

impl NewExits {
    /// Ignores all exits up to `time`.
    pub(super) fn ignore_until(&mut self, time: SystemTime) {
        self.ready_at = Some(time);
    }

    /// Adds those of `exits` that the encoded pod `new` shows, and `old` does not.
    pub(super) fn add(&mut self, exits: &[(&ContainerId, SystemTime)], old: &[u8], new: &[u8]) {
        for &(id, time) in exits {
            let shows = |pod| PodView::parse(pod).is_ok_and(|pod| pod.shows_exit(id.as_str()));
            if Some(time) > self.ready_at && !shows(old) && shows(new) {
                self.times.push(time);
            }
        }
    }

    /// Records the delays of the exits, whose events have just been published.
    pub(super) fn record_delays(&mut self, delays: &DurationHistogram) {
        while let Some(time) = self.times.pop() {
            // This fails if the clock was set back.
            if let Ok(delay) = time.elapsed() {
                delays.record(delay);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pods_api_wire::{encode_pod, parse_json};
    use serde_json::json;

    use super::*;

    #[test]
    fn exit_counts_once_and_only_if_the_server_was_ready() {
        let exit = json!({"terminated": {"exitCode": 1, "containerID": "containerd://a0"}});
        let [running, ended, restarted] = [
            json!({"containerID": "containerd://a0", "state": {"running": {}}}),
            json!({"containerID": "containerd://a0", "state": exit}),
            json!({"containerID": "containerd://a1", "state": {"running": {}}, "lastState": exit}),
        ]
        .map(|entry| json!({"status": {"containerStatuses": [entry]}}).to_string())
        .map(|pod| encode_pod(&parse_json(pod.as_bytes()).unwrap()).unwrap());
        let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
        let count = |time, old: &[u8], new: &[u8]| {
            let (mut exits, delays) = (NewExits::default(), DurationHistogram::default());
            exits.ignore_until(now - 2 * hour);
            exits.add(&[(&"a0".into(), time)], old, new);
            exits.record_delays(&delays);
            exits.record_delays(&delays);
            delays.read().count()
        };
        assert_eq!(count(now - hour, &running, &ended), 1);
        assert_eq!(count(now - hour, &running, &restarted), 1);
        assert_eq!(count(now - hour, &running, &running), 0, "no event shows it yet");
        assert_eq!(count(now - hour, &ended, &restarted), 0, "an earlier event has shown it");
        assert_eq!(count(now - 3 * hour, &running, &ended), 0, "the server was not ready");
        assert_eq!(count(now + hour, &running, &ended), 0, "the clock was set back");
    }
}
