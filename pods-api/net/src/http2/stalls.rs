//! Finds responses that the peer does not read. Otherwise, the server could have to store them forever
//! (CVE-2019-9517).
//!
//! If a stream still has data to send after its turn, [`StallChecks`] schedules a check. If the end of the
//! response was already queued then, everything must be sent when the check is due. If the response
//! continues, such as a watch, at least one whole part of its body must be sent by then, but the stream may
//! fail a few checks in a row.

use std::collections::VecDeque;
use std::time::Instant;

use super::events::StreamId;
use super::streams::{Stream, Streams};

/// The number of checks in a row that a response that continues may fail.
const MAX_FAILED: u8 = 4;

/// Checks of closed streams are removed when there are more checks than this.
const SWEEP_FROM: usize = 64;

/// The scheduled checks, the next one first. Each stream has at most one.
#[derive(Debug, Default)]
pub(super) struct StallChecks {
    checks: VecDeque<StallCheck>,
}

/// A scheduled check, and the state of the stream when it was scheduled.
#[derive(Clone, Copy, Debug)]
struct StallCheck {
    stream: StreamId,
    /// When the check was scheduled.
    since: Instant,
    parts_sent: u32,
    /// Whether the end of the response was queued, so that everything must be sent when the check is due.
    is_complete: bool,
    /// The number of checks in a row that the stream has failed.
    failed: u8,
}

impl StallChecks {
    /// Schedules a check of a stream that has data to send, unless one is already scheduled.
    pub(super) fn schedule(&mut self, id: StreamId, stream: &mut Stream, now: Instant) {
        if !stream.has_stall_check {
            stream.has_stall_check = true;
            self.push(id, stream, now, 0);
        }
    }

    fn push(&mut self, id: StreamId, stream: &Stream, now: Instant, failed: u8) {
        self.checks.push_back(StallCheck {
            stream: id,
            since: now,
            parts_sent: stream.parts_sent,
            is_complete: stream.is_ending,
            failed,
        });
    }

    /// When the next check was scheduled. It is due after
    /// [`Http2Config::stall_timeout`](super::Http2Config::stall_timeout).
    pub(super) fn since(&self) -> Option<Instant> {
        self.checks.front().map(|check| check.since)
    }

    /// Runs the checks that were scheduled at `since` or before. Returns the streams whose responses must
    /// end.
    pub(super) fn check(&mut self, since: Instant, now: Instant, streams: &mut Streams) -> Vec<StreamId> {
        let mut stalled = Vec::new();
        while let Some(check) = self.checks.pop_front_if(|check| check.since <= since) {
            let Some(stream) = streams.get_mut(check.stream) else { continue };
            if stream.queue.is_empty() {
                stream.has_stall_check = false;
                continue;
            }

            let has_progressed = stream.parts_sent != check.parts_sent;
            let failed = if has_progressed { 0 } else { check.failed + 1 };
            if check.is_complete || failed > MAX_FAILED {
                stalled.push(check.stream);
            } else {
                self.push(check.stream, stream, now, failed);
            }
        }
        stalled
    }

    /// Removes the checks of closed streams: those at the front, and the others when there are many.
    pub(super) fn remove_closed(&mut self, streams: &Streams) {
        while self.checks.front().is_some_and(|check| streams.get(check.stream).is_none()) {
            self.checks.pop_front();
        }
        if self.checks.len() > SWEEP_FROM.max(2 * streams.len()) {
            self.checks.retain(|check| streams.get(check.stream).is_some());
        }
    }

    /// The memory of the checks, in bytes.
    pub(super) fn held_bytes(&self) -> usize {
        self.checks.capacity() * size_of::<StallCheck>()
    }
}
