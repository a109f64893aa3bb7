//! A queue of reads from the container runtime.
//!
//! Each key (a pod or a container) is queued at most once. New requests are served newest first. Retries of
//! failed reads are served oldest first and use at most [`MAX_RETRIES`] of the [`MAX_READS`] slots, so that
//! reads that hang cannot block the others.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// Reads in progress at the same time. More of them would only queue inside the runtime.
const MAX_READS: usize = 8;
/// Slots available to retries: a read that failed is likely to hang again.
const MAX_RETRIES: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReadState {
    /// In one of the queues, with this ticket.
    Queued(u64),
    InProgress,
    /// Requested again after the read started, whose result may therefore be stale.
    InProgressAndQueued,
}

#[derive(Debug, Clone, Copy)]
struct ReadRequest {
    state: ReadState,
    is_retry: bool,
}

/// A queue of reads. Memory is bounded by the number of distinct keys.
#[derive(Debug)]
pub(super) struct ReadQueue<K> {
    /// New requests by ticket, the newest last.
    new: BTreeMap<u64, K>,
    /// Retries by ticket, the oldest first, so that each gets its turn while others keep failing.
    retries: BTreeMap<u64, K>,
    requests: HashMap<K, ReadRequest>,
    retries_in_progress: usize,
    last_ticket: u64,
}

impl<K> Default for ReadQueue<K> {
    fn default() -> Self {
        Self {
            new: BTreeMap::new(),
            retries: BTreeMap::new(),
            requests: HashMap::new(),
            retries_in_progress: 0,
            last_ticket: 0,
        }
    }
}

impl<K: Clone + Eq + Hash> ReadQueue<K> {
    /// Enqueues a read. A read of the same key that is already in progress is repeated afterwards.
    pub(super) fn push(&mut self, key: K) {
        self.enqueue(key, false);
    }

    /// Enqueues a retry of a failed read.
    pub(super) fn retry(&mut self, key: K) {
        self.enqueue(key, true);
    }

    /// Puts a key into the queue of retries or of new requests, so that it is queued at most once.
    fn enqueue(&mut self, key: K, is_retry: bool) {
        match self.requests.get_mut(&key) {
            // A queued retry keeps its position.
            Some(ReadRequest { state: ReadState::Queued(_), is_retry: true }) if is_retry => return,
            // The new request replaces the old one.
            Some(ReadRequest { state: ReadState::Queued(ticket), .. }) => {
                self.new.remove(ticket);
                self.retries.remove(ticket);
            }
            // The key enters a queue only when the read in progress has ended.
            Some(reading) => {
                reading.state = ReadState::InProgressAndQueued;
                return;
            }
            None => {}
        }

        self.last_ticket += 1;
        let queue = if is_retry { &mut self.retries } else { &mut self.new };
        queue.insert(self.last_ticket, key.clone());
        self.requests.insert(key, ReadRequest { state: ReadState::Queued(self.last_ticket), is_retry });
    }

    /// Starts the next read. Returns `None` if nothing is queued or all slots are in use.
    pub(super) fn next(&mut self) -> Option<K> {
        let reads_in_progress = self.requests.len() - self.len();
        if reads_in_progress >= MAX_READS {
            return None;
        }

        let can_retry = !self.retries.is_empty() && self.retries_in_progress < MAX_RETRIES;
        let (_, key) = if can_retry { self.retries.pop_first()? } else { self.new.pop_last()? };
        let request = self.requests.get_mut(&key)?;
        request.state = ReadState::InProgress;
        self.retries_in_progress += usize::from(request.is_retry);
        Some(key)
    }

    /// Completes a read.
    pub(super) fn finish(&mut self, key: &K) {
        if self.release(key) {
            self.push(key.clone());
        }
    }

    /// Completes a read that failed.
    pub(super) fn fail(&mut self, key: &K) {
        if self.release(key) {
            self.retry(key.clone());
        }
    }

    /// Frees the slot of a read. Returns whether the key was requested again in the meantime.
    fn release(&mut self, key: &K) -> bool {
        if !self.is_reading(key) {
            return false;
        }
        let Some(request) = self.requests.remove(key) else { return false };
        self.retries_in_progress -= usize::from(request.is_retry);
        request.state == ReadState::InProgressAndQueued
    }

    /// Whether a read of this key is in progress.
    pub(super) fn is_reading(&self, key: &K) -> bool {
        self.requests.get(key).is_some_and(|request| !matches!(request.state, ReadState::Queued(_)))
    }

    /// Clears the queue after the reads in progress were cancelled.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The number of queued keys, without reads in progress.
    pub(super) fn len(&self) -> usize {
        self.new.len() + self.retries.len()
    }
}

#[cfg(test)]
mod tests {
    use pods_api_core::pod::PodUid;

    use super::*;

    fn next(queue: &mut ReadQueue<PodUid>) -> Option<String> {
        queue.next().map(|uid| uid.to_string())
    }

    #[test]
    fn newest_request_is_served_first_and_each_key_once() {
        let mut queue = ReadQueue::<PodUid>::default();
        for uid in ["a", "b", "c", "a"] {
            queue.push(uid.into());
        }
        assert_eq!(queue.len(), 3);
        let order: Vec<_> = std::iter::from_fn(|| next(&mut queue)).collect();
        assert_eq!(order, ["a", "c", "b"]);
    }

    #[test]
    fn key_requested_during_its_read_is_read_again() {
        let mut queue = ReadQueue::<PodUid>::default();
        queue.push("a".into());
        assert_eq!(queue.next(), Some("a".into()));
        queue.push("a".into());
        queue.push("a".into());
        assert_eq!(queue.next(), None, "a key has one read at a time");
        queue.finish(&"a".into());
        assert_eq!(queue.next(), Some("a".into()));
        queue.finish(&"a".into());
        assert_eq!((queue.next(), queue.len()), (None, 0));
    }

    #[test]
    fn concurrent_reads_and_memory_are_bounded() {
        let mut queue = ReadQueue::<PodUid>::default();
        for round in 0..10_000 {
            queue.push(format!("{}", round % 20).as_str().into());
        }
        assert_eq!(queue.new.len(), 20);
        let started: Vec<_> = std::iter::from_fn(|| queue.next()).collect();
        assert_eq!((started.len(), queue.len()), (MAX_READS, 20 - MAX_READS));
        queue.finish(&started[0]);
        assert!(queue.next().is_some());
        queue.clear();
        queue.push("a".into());
        assert_eq!(queue.next(), Some("a".into()));
    }

    #[test]
    fn retries_use_few_slots_and_take_turns() {
        let mut queue = ReadQueue::<PodUid>::default();
        for uid in ["a", "b", "c", "d", "a"] {
            queue.retry(uid.into());
        }
        assert_eq!((next(&mut queue), next(&mut queue)), (Some("a".into()), Some("b".into())));
        assert_eq!(next(&mut queue), None, "both slots for retries are in use");
        queue.push("new".into());
        assert_eq!(next(&mut queue), Some("new".into()));
        // Failing keys are requested again during and after their reads, but `c` and `d` come first.
        queue.retry("a".into());
        queue.fail(&"a".into());
        queue.fail(&"b".into());
        queue.retry("b".into());
        assert_eq!((next(&mut queue), next(&mut queue)), (Some("c".into()), Some("d".into())));
        queue.finish(&"c".into());
        assert_eq!(next(&mut queue), Some("a".into()));
        queue.finish(&"d".into());
        // A new request replaces the retry and needs no slot for retries.
        queue.push("b".into());
        assert_eq!(next(&mut queue), Some("b".into()));
        assert_eq!((queue.retries_in_progress, queue.requests.len(), queue.len()), (1, 3, 0));
        for round in 0..10_000 {
            queue.retry(format!("{}", round % 20).as_str().into());
            queue.push(format!("{}", round % 20).as_str().into());
        }
        assert!(queue.retries.len() + queue.new.len() <= 20);
    }
}
