//! The deadlines of a connection's calls.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Instant;

use pods_api_net::http2::StreamId;

/// Below this number of entries, a search for stale ones costs more than it saves.
const SWEEP_FROM: usize = 64;

/// The deadline and the stream of each call, soonest first. The entry of a call that has ended earlier is
/// stale. It is removed at its deadline, or with all other stale entries when there are many more entries
/// than open calls.
#[derive(Debug, Default)]
pub(super) struct Deadlines(BinaryHeap<Reverse<(Instant, StreamId)>>);

impl Deadlines {
    /// Adds a call's deadline. `open` is the number of open calls. `is_current` says whether the entry of a
    /// stream is still needed.
    pub(super) fn push(
        &mut self,
        deadline: Instant,
        stream: StreamId,
        open: usize,
        is_current: impl Fn(StreamId) -> bool,
    ) {
        if self.0.len() >= SWEEP_FROM.max(4 * open) {
            self.0.retain(|Reverse((_, stream))| is_current(*stream));
        }
        self.0.push(Reverse((deadline, stream)));
    }

    /// The soonest deadline.
    pub(super) fn next(&self) -> Option<Instant> {
        self.0.peek().map(|Reverse((deadline, _))| *deadline)
    }

    /// Removes a deadline that has passed, and returns its call.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<StreamId> {
        if self.next()? > now {
            return None;
        }
        self.0.pop().map(|Reverse((_, stream))| stream)
    }

    /// Removes all deadlines.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
