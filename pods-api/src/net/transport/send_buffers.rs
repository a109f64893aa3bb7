//! Gives large send buffers to the few connections that have much to send.
//!
//! A client that does not read keeps its send buffer full of kernel memory, so a thousand connections must have small
//! ones. But a list of 3 MB costs three times the CPU time through a small buffer, mostly for waking both sides. So at
//! most [`MAX_LARGE`] connections of a worker have a large buffer. A connection keeps its large buffer until the buffer
//! is nearly empty and another connection needs one. `docs/design.md` has the reasons.

use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;

use super::driver::{Driver, Slot};

/// The most large send buffers of a worker.
pub(super) const MAX_LARGE: usize = 16;

/// A connection with more bytes to send than this gets a large buffer. A usual buffer has less space.
pub(super) const LARGE_FROM: usize = 64 * 1024;

/// The size of a large buffer, for SO_SNDBUF. The kernel limits it to `net.core.wmem_max`, whose default this is.
const LARGE_BYTES: usize = 212_992;

/// How long to wait before the next search for an empty large buffer, when all were in use.
const SEARCH_INTERVAL: Duration = Duration::from_millis(10);

/// The large send buffers of a worker.
#[derive(Debug)]
pub(super) struct LargeSendBuffers {
    /// The connections that have one, the oldest first.
    holders: Vec<Slot>,
    usual_bytes: usize,
    /// When all large buffers were last found in use.
    exhausted_at: Option<Instant>,
}

impl LargeSendBuffers {
    pub(super) fn new(usual_bytes: usize) -> Self {
        Self { holders: Vec::with_capacity(MAX_LARGE), usual_bytes, exhausted_at: None }
    }

    /// Gives a large buffer to a connection, if one is available.
    pub(super) fn assign(&mut self, slot: Slot, now: Instant, driver: &impl Driver) {
        if self.usual_bytes >= LARGE_BYTES || self.holders.contains(&slot) {
            return;
        }
        if self.holders.len() == MAX_LARGE {
            if self.exhausted_at.is_some_and(|at| now < at + SEARCH_INTERVAL) {
                return;
            }
            let reclaimed =
                self.holders.iter().position(|holder| self.reclaim(driver.socket(*holder)) == Ok(true));
            let Some(index) = reclaimed else {
                self.exhausted_at = Some(now);
                return;
            };
            self.holders.remove(index);
        }
        if set_socket_send_buffer_size(driver.socket(slot), LARGE_BYTES).is_ok() {
            self.holders.push(slot);
        }
    }

    /// Makes a large buffer small again, but only if it is nearly empty. Returns whether it was. A full buffer would
    /// keep its memory, although the connection would no longer count as a holder.
    fn reclaim(&self, socket: BorrowedFd<'_>) -> Result<bool, Errno> {
        set_socket_send_buffer_size(socket, self.usual_bytes)?;
        // A UNIX socket is writable while at most a quarter of its buffer is in use. The buffer is small now, so the
        // large one was nearly empty.
        let is_empty = poll(&mut [PollFd::new(&socket, PollFlags::OUT)], Some(&Timespec::default()))? == 1;
        if !is_empty {
            set_socket_send_buffer_size(socket, LARGE_BYTES)?;
        }
        Ok(is_empty)
    }

    /// Removes a connection that closes.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.holders.retain(|holder| *holder != slot);
    }
}
