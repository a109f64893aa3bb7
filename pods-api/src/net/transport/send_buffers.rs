//! Gives larger send buffers to the connections that have much to send.
//!
//! A client that does not read keeps its send buffer full of kernel memory, so a thousand connections must have small
//! ones. But a list of 3 MB costs three times the CPU time through a small buffer, mostly for waking both sides. So at
//! most [`MAX_LARGE`] connections of a worker have a large buffer, and [`MAX_MEDIUM`] a medium one. A connection keeps
//! its buffer until that is nearly empty and another connection needs one.
//!
//! The contents of a buffer that was taken earlier would stay in memory without being counted. Sizes do not adapt to
//! how a client behaves, because a thousand clients could first behave well and then stall.

use std::collections::VecDeque;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;

use super::driver::{Driver, Slot};

/// The most large send buffers of a worker.
pub(super) const MAX_LARGE: usize = 16;

/// A connection with more bytes to send than this gets a large buffer. A medium buffer has less space.
const LARGE_FROM: usize = 64 * 1024;

/// The size of a large buffer, for SO_SNDBUF. The kernel limits it to `net.core.wmem_max`, whose default this is.
const LARGE_BYTES: usize = 212_992;

/// The most medium send buffers of a worker.
pub(super) const MAX_MEDIUM: usize = 128;

/// The size of a medium buffer, for SO_SNDBUF. It takes the answers to eight calls of GetPod with one write.
pub(super) const MEDIUM_BYTES: usize = 32 * 1024;

/// How long to wait before the next search for an empty buffer, when the last one has found none.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// The most buffers that one search looks at. Each takes three system calls.
const MAX_SEARCHED: usize = 16;

/// The send buffers of a worker that are larger than usual.
#[derive(Debug)]
pub(super) struct SendBuffers {
    large: BufferPool,
    medium: BufferPool,
    usual_bytes: usize,
}

/// The buffers of one size.
#[derive(Debug)]
struct BufferPool {
    bytes: usize,
    max_holders: usize,
    /// The connections that have one. A search begins at the front.
    holders: VecDeque<Slot>,
    /// When a search last found no empty buffer.
    exhausted_at: Option<Instant>,
}

impl SendBuffers {
    pub(super) fn new(usual_bytes: usize) -> Self {
        let pool = |bytes, max_holders| BufferPool {
            bytes,
            max_holders,
            holders: VecDeque::new(),
            exhausted_at: None,
        };
        Self { large: pool(LARGE_BYTES, MAX_LARGE), medium: pool(MEDIUM_BYTES, MAX_MEDIUM), usual_bytes }
    }

    /// Gives a larger buffer to a connection that sends `length` bytes, if it needs one and one is available.
    pub(super) fn assign(&mut self, slot: Slot, length: usize, now: Instant, driver: &impl Driver) {
        // The kernel doubles the size.
        if length <= 2 * self.usual_bytes || self.large.holders.contains(&slot) {
            return;
        }
        if length > LARGE_FROM && self.large.assign(slot, self.usual_bytes, now, driver) {
            self.medium.holders.retain(|holder| *holder != slot);
        } else if !self.medium.holders.contains(&slot) {
            self.medium.assign(slot, self.usual_bytes, now, driver);
        }
    }

    /// Removes a connection that closes.
    pub(super) fn remove(&mut self, slot: Slot) {
        for pool in [&mut self.large, &mut self.medium] {
            pool.holders.retain(|holder| *holder != slot);
        }
    }
}

impl BufferPool {
    /// Gives a buffer to a connection. Returns whether one was available.
    fn assign(&mut self, slot: Slot, usual_bytes: usize, now: Instant, driver: &impl Driver) -> bool {
        let is_assigned = self.bytes > usual_bytes
            && (self.holders.len() < self.max_holders || self.make_room(usual_bytes, now, driver))
            && set_socket_send_buffer_size(driver.socket(slot), self.bytes).is_ok();
        self.holders.extend(is_assigned.then_some(slot));
        is_assigned
    }

    /// Takes an empty buffer from its holder. Returns whether it found one.
    fn make_room(&mut self, usual_bytes: usize, now: Instant, driver: &impl Driver) -> bool {
        if self.exhausted_at.is_some_and(|at| now < at + SEARCH_INTERVAL) {
            return false;
        }
        for _ in 0..MAX_SEARCHED {
            let Some(holder) = self.holders.pop_front() else { break };
            if self.reclaim(driver.socket(holder), usual_bytes) == Ok(true) {
                return true;
            }
            self.holders.push_back(holder);
        }
        self.exhausted_at = Some(now);
        false
    }

    /// Makes a buffer small again, but only if it is nearly empty. Returns whether it was. A full buffer would keep its
    /// memory, although the connection would no longer count as a holder.
    fn reclaim(&self, socket: BorrowedFd<'_>, usual_bytes: usize) -> Result<bool, Errno> {
        set_socket_send_buffer_size(socket, usual_bytes)?;
        // A UNIX socket is writable while at most a quarter of its buffer is in use. The buffer is small now, so the
        // larger one was nearly empty.
        let is_empty = poll(&mut [PollFd::new(&socket, PollFlags::OUT)], Some(&Timespec::default()))? == 1;
        if !is_empty {
            set_socket_send_buffer_size(socket, self.bytes)?;
        }
        Ok(is_empty)
    }
}
