//! Schedules the lists: soon after a change, then at increasing intervals, and hardly ever at rest. No clock,
//! no I/O.

use std::time::{Duration, Instant};

use super::config::UpstreamConfig;

/// The delay of a list after a change. The kubelet needs some time to process the change.
const CHANGE_DELAY: Duration = Duration::from_millis(100);
/// The interval between lists is at least this many times the duration of a list. This limits the load on a
/// kubelet with thousands of pods to 5% of the time.
const MIN_INTERVAL_FACTOR: u32 = 20;
/// The interval between lists at rest, in case that neither the kubelet nor the API server has shown a
/// change.
const REST_INTERVAL: Duration = Duration::from_secs(600);

/// The time of the next list.
#[derive(Debug)]
pub(super) struct ListSchedule {
    min_interval: Duration,
    max_interval: Duration,
    interval: Duration,
    /// When the last list ended or was rejected.
    last: Instant,
    /// When the last list succeeded.
    listed: Instant,
    /// When pods last may have changed.
    last_change: Instant,
    /// When the next list is due.
    pub(super) next: Instant,
}

impl ListSchedule {
    /// Creates the schedule after a list that ended at `now`.
    pub(super) fn new(config: &UpstreamConfig, now: Instant) -> Self {
        Self {
            min_interval: config.min_list_interval,
            max_interval: config.max_list_interval,
            interval: config.min_list_interval,
            last: now,
            listed: now,
            last_change: now,
            next: now + config.min_list_interval,
        }
    }

    /// Schedules a list after a change. Resets the interval, because the kubelet may process the change
    /// later.
    pub(super) fn list_soon(&mut self, now: Instant) {
        self.record_change(now);
        self.interval = self.min_interval;
        let earliest = (now + CHANGE_DELAY).max(self.last + self.min_interval);
        self.next = self.next.min(earliest);
    }

    /// Records a change that needs no early list. The next ones find what the kubelet's watch has dropped, or
    /// has sent in the wrong order.
    pub(super) fn record_change(&mut self, now: Instant) {
        self.last_change = now;
    }

    /// Leaves out the list that is due if the last one was long after the last change. Returns whether it
    /// did.
    pub(super) fn skip_at_rest(&mut self, now: Instant) -> bool {
        let is_at_rest =
            self.listed >= self.last_change + self.max_interval && now < self.listed + REST_INTERVAL;
        if is_at_rest {
            self.next = now + self.max_interval;
        }
        is_at_rest
    }

    /// Schedules another attempt after the kubelet has rejected a list. The interval does not grow.
    pub(super) fn rejected(&mut self, now: Instant) {
        self.last = now;
        self.next = now + self.min_interval;
    }

    /// Schedules the next list after one that ended at `now`.
    pub(super) fn listed(&mut self, now: Instant, duration: Duration) {
        let interval = self.interval.max(duration * MIN_INTERVAL_FACTOR);
        self.last = now;
        self.listed = now;
        self.next = now + interval;
        self.interval = (interval * 2).min(self.max_interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the intervals before the next lists, in seconds.
    fn intervals(schedule: &mut ListSchedule, mut now: Instant, count: usize) -> Vec<u64> {
        let next = |_| {
            let interval = schedule.next - now;
            now = schedule.next;
            schedule.listed(now, Duration::ZERO);
            interval.as_secs()
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn interval_doubles_until_something_changes() {
        let now = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), now);
        assert_eq!(intervals(&mut schedule, now, 7), [1, 1, 2, 4, 8, 16, 30]);
        let later = schedule.last + 10 * SECOND;
        schedule.list_soon(later);
        assert_eq!(schedule.next, later + CHANGE_DELAY);
        assert_eq!(intervals(&mut schedule, later, 4), [0, 1, 2, 4]);
    }

    /// Returns the seconds after `start` at which there are lists, until `end`.
    fn lists(schedule: &mut ListSchedule, start: Instant, end: u32) -> Vec<u64> {
        let mut times = Vec::new();
        while schedule.next < start + end * SECOND {
            let now = schedule.next;
            if !schedule.skip_at_rest(now) {
                schedule.listed(now, Duration::ZERO);
                times.push((now - start).as_secs());
            }
        }
        times
    }

    #[test]
    fn lists_are_left_out_at_rest_until_something_changes() {
        let start = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), start);
        assert_eq!(lists(&mut schedule, start, 1_000), [1, 2, 4, 8, 16, 32, 632]);
        schedule.record_change(start + 1_000 * SECOND);
        assert_eq!(lists(&mut schedule, start, 1_500), [1_022, 1_052]);
    }

    #[test]
    fn rejected_list_is_not_left_out() {
        let start = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), start);
        lists(&mut schedule, start, 30);
        schedule.rejected(schedule.next);
        assert_eq!(lists(&mut schedule, start, 100), [33]);
    }

    #[test]
    fn many_changes_cause_one_list_a_second() {
        let now = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), now);
        for step in 1..100 {
            schedule.list_soon(now + SECOND * step / 100);
        }
        assert_eq!(schedule.next, now + SECOND);
    }

    #[test]
    fn rejected_list_is_repeated_after_a_second() {
        let now = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), now);
        intervals(&mut schedule, now, 7);
        let due = schedule.next;
        schedule.rejected(due);
        assert_eq!(schedule.next, due + SECOND);
    }

    #[test]
    fn interval_depends_on_the_duration_of_a_list() {
        let now = Instant::now();
        let mut schedule = ListSchedule::new(&UpstreamConfig::new("/".into()), now);
        schedule.listed(now, SECOND / 2);
        assert_eq!(schedule.next, now + 10 * SECOND);
    }
}
