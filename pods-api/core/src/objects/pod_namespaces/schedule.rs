//! Decides when to read which namespace. No I/O, and no clock.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use crate::apiserver::Backoff;
use crate::pod::Namespace;

/// The most reads that are under way at a time. Each name has at most one.
const MAX_READS: usize = 8;

/// The time from one read of a name to the next, for each pod that the first one has served. So single pods
/// hardly wait, and the pods of a large job share their reads. The limit is far below a handler's second.
const PAUSE_PER_POD: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct ReadSchedule {
    /// Each name that is in `due` or is being read, with the delays after its failures.
    names: HashMap<Namespace, Option<Backoff>>,
    /// The earliest time of the next read of each name. A name returns here after each read, and leaves if no
    /// pod waits at that time.
    due: BTreeSet<(Instant, Namespace)>,
    /// The end of the last `Retry-After`. It applies to all names.
    refused_until: Option<Instant>,
}

impl ReadSchedule {
    /// Records that a pod waits for a read.
    pub(super) fn request(&mut self, name: &Namespace, now: Instant) {
        if !self.names.contains_key(name) {
            self.names.insert(name.clone(), None);
            self.due.insert((now, name.clone()));
        }
    }

    /// When to call [`ReadSchedule::start`]. `None` if nothing can start before a read ends or a pod comes.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let running = self.names.len() - self.due.len();
        if running >= MAX_READS {
            return None;
        }
        let (due, _) = self.due.first()?;
        Some(not_before(*due, self.refused_until))
    }

    /// Returns a name to read now. The caller reports the end of that read.
    pub(super) fn start(&mut self, now: Instant, has_pods: impl Fn(&Namespace) -> bool) -> Option<Namespace> {
        while self.next_due()? <= now {
            let (_, name) = self.due.pop_first()?;
            if has_pods(&name) {
                return Some(name);
            }
            self.names.remove(&name);
        }
        None
    }

    /// Ends a read that has served this number of pods.
    pub(super) fn succeed(&mut self, name: Namespace, began_at: Instant, pods: usize) {
        let pause = PAUSE_PER_POD.saturating_mul(pods.try_into().unwrap_or(u32::MAX)).min(MAX_PAUSE);
        self.names.insert(name.clone(), None);
        self.due.insert((began_at + pause, name));
    }

    /// Ends a read that has failed. Only its own name gets a backoff, because the fault can be that of one
    /// namespace.
    pub(super) fn fail(&mut self, name: Namespace, retry_after: Option<Duration>, now: Instant) {
        let backoff = self.names.entry(name.clone()).or_default().get_or_insert_default();
        self.due.insert((now + backoff.next(retry_after), name));
        if let Some(delay) = retry_after {
            self.refused_until = Some(not_before(now + delay, self.refused_until));
        }
    }

    /// Ends each backoff, because the API server answers again.
    pub(super) fn retry_now(&mut self, now: Instant) {
        for backoff in self.names.values_mut() {
            *backoff = None;
        }
        self.due = self.due.iter().map(|(due, name)| (now.min(*due), name.clone())).collect();
    }
}

/// Postpones `time` until `earliest`, if there is one.
pub(super) fn not_before(time: Instant, earliest: Option<Instant>) -> Instant {
    earliest.map_or(time, |earliest| time.max(earliest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    fn start_all(schedule: &mut ReadSchedule, now: Instant) -> Vec<Namespace> {
        std::iter::from_fn(|| schedule.start(now, |_| true)).collect()
    }

    #[test]
    fn reads_are_bounded_and_a_name_has_one_at_a_time() {
        let now = Instant::now();
        let mut schedule = ReadSchedule::default();
        for number in 0..20 {
            schedule.request(&number.to_string().into(), now);
        }
        let running = start_all(&mut schedule, now);
        assert_eq!((running.len(), schedule.next_due()), (MAX_READS, None));

        schedule.request(&running[1], now);
        schedule.succeed(running[0].clone(), now, 1);
        let next = start_all(&mut schedule, now);
        assert!(next.len() == 1 && !running.contains(&next[0]), "{next:?}");
    }

    #[test]
    fn pods_of_a_large_job_share_their_reads() {
        let start = Instant::now();
        let name = Namespace::from("jobs");
        let mut schedule = ReadSchedule::default();
        let mut reads = 0;
        let mut waiting = 0;
        for pod in 0..200 {
            let now = start + 10 * pod * MILLISECOND;
            waiting += 1;
            schedule.request(&name, now);
            if schedule.start(now, |_| true).is_some() {
                reads += 1;
                schedule.succeed(name.clone(), now, std::mem::take(&mut waiting));
            }
        }
        assert!(reads < 20, "{reads}");

        assert_eq!(schedule.start(start + 3000 * MILLISECOND, |_| false), None);
        assert!(schedule.names.is_empty());
    }

    #[test]
    fn failure_delays_only_its_own_name_until_a_reconnect() {
        let now = Instant::now();
        let mut schedule = ReadSchedule::default();
        schedule.request(&"odd".into(), now);
        start_all(&mut schedule, now);
        schedule.fail("odd".into(), None, now);
        schedule.request(&"shop".into(), now);
        assert_eq!(start_all(&mut schedule, now), ["shop".into()]);

        schedule.retry_now(now);
        assert_eq!(start_all(&mut schedule, now), ["odd".into()]);
    }

    #[test]
    fn retry_after_applies_to_all_names_also_after_a_reconnect() {
        let now = Instant::now();
        let mut schedule = ReadSchedule::default();
        schedule.request(&"bank".into(), now);
        start_all(&mut schedule, now);
        schedule.fail("bank".into(), Some(7000 * MILLISECOND), now);
        schedule.request(&"shop".into(), now);
        schedule.retry_now(now);
        assert_eq!(schedule.next_due(), Some(now + 7000 * MILLISECOND));
    }
}
