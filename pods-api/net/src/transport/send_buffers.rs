//! Gives larger send buffers to the connections that have much to send.
//!
//! A client that does not read keeps its send buffer full of kernel memory, so a thousand connections must
//! have small ones. But a list of 3 MB costs three times the CPU time through a small buffer, mostly for
//! waking both sides. So a worker has [`MAX_HUGE`] huge buffers, [`MAX_LARGE`] large ones and [`MAX_MEDIUM`]
//! medium ones. A connection keeps its buffer until that is nearly empty and another connection needs one.
//!
//! These are 146 buffers of 18.5 MiB together. The pages that they refer to can keep three times as much
//! memory alive.
//!
//! The contents of a buffer that was taken earlier would stay in memory without being counted. Sizes do not
//! adapt to how a client behaves, because a thousand clients could first behave well and then stall.
//!
//! Unread bytes also outlast the connection, until the client reads them or closes its socket. So a huge or
//! large buffer counts until then, and the worker keeps a descriptor to find out when that is. Medium buffers
//! would need too many descriptors, and are only twice as large as the usual one.

use std::collections::VecDeque;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{Shutdown, shutdown};

use super::driver::{Driver, Slot};
use super::page_send::send_buffer;

/// The most send buffers of a worker that take a long list without a wait. Each wait costs about as much as
/// sending 300 kB without a copy.
pub(super) const MAX_HUGE: usize = 2;

/// Only a list fills so much of a connection's turn.
const HUGE_FROM: usize = 224 * 1024;

/// The size of a huge buffer, for SO_SNDBUF. The kernel limits it to `net.core.wmem_max`.
const HUGE_BYTES: usize = 1 << 20;

/// The most large send buffers of a worker.
pub(super) const MAX_LARGE: usize = 16;

/// The most sockets of closed connections that a worker keeps open.
pub const MAX_UNREAD_SOCKETS: usize = MAX_HUGE + MAX_LARGE;

/// A connection with more bytes to send than this gets a large buffer. A medium buffer has less space.
const LARGE_FROM: usize = 64 * 1024;

/// The size of a large buffer, for SO_SNDBUF. Before Linux 6.18, this is the default of `net.core.wmem_max`.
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
    /// The largest size first.
    pools: [BufferPool; 3],
    usual_bytes: usize,
}

/// The buffers of one size.
#[derive(Debug)]
struct BufferPool {
    bytes: usize,
    /// A connection needs one if it has more bytes to send than this.
    from: usize,
    max_holders: usize,
    /// The connections that have one. A search begins at the front.
    holders: VecDeque<Slot>,
    /// The sockets of closed connections whose clients have not read the buffer. They count as holders.
    unread: Vec<OwnedFd>,
    /// When a search last found no empty buffer.
    exhausted_at: Option<Instant>,
}

impl SendBuffers {
    pub(super) fn new(usual_bytes: usize) -> Self {
        let pool = |bytes, from, max_holders| BufferPool {
            bytes,
            from,
            max_holders,
            holders: VecDeque::new(),
            unread: Vec::new(),
            exhausted_at: None,
        };
        let pools = [
            pool(HUGE_BYTES, HUGE_FROM, MAX_HUGE),
            pool(LARGE_BYTES, LARGE_FROM, MAX_LARGE),
            pool(MEDIUM_BYTES, 0, MAX_MEDIUM),
        ];
        Self { pools, usual_bytes }
    }

    /// Gives a larger buffer to a connection that sends `length` bytes, if it needs one and one is available.
    pub(super) fn assign(&mut self, slot: Slot, length: usize, now: Instant, driver: &impl Driver) {
        // The kernel doubles the size.
        if length <= 2 * self.usual_bytes {
            return;
        }

        // Try the largest size first, down to the size that the connection already has.
        let mut pools = self.pools.iter_mut();
        while let Some(pool) = pools.next() {
            if pool.holders.contains(&slot) {
                return;
            }
            if length <= pool.from {
                continue;
            }
            let is_assigned = pool.assign(slot, self.usual_bytes, now, driver);
            if is_assigned {
                for smaller in pools {
                    smaller.holders.retain(|holder| *holder != slot);
                }
                return;
            }
        }
    }

    /// Removes a connection that closes. Call this before [`Driver::remove`].
    pub(super) fn remove(&mut self, slot: Slot, driver: &mut impl Driver) {
        for pool in &mut self.pools {
            if let Some(index) = pool.holders.iter().position(|holder| *holder == slot) {
                pool.holders.remove(index);
                if pool.bytes > MEDIUM_BYTES {
                    pool.keep_until_read(slot, driver);
                }
            }
            pool.close_read_sockets();
        }
    }
}

impl BufferPool {
    /// Gives a buffer to a connection. Returns whether one was available.
    fn assign(&mut self, slot: Slot, usual_bytes: usize, now: Instant, driver: &impl Driver) -> bool {
        if self.bytes <= usual_bytes {
            return false;
        }
        let is_available = self.has_room() || self.make_room(usual_bytes, now, driver);
        if !is_available {
            return false;
        }
        if set_socket_send_buffer_size(driver.socket(slot), self.bytes).is_err() {
            return false;
        }
        self.holders.push_back(slot);
        true
    }

    /// Keeps the socket of a connection that closes, so that its buffer counts until the client has read it.
    fn keep_until_read(&mut self, slot: Slot, driver: &mut impl Driver) {
        let Some(socket) = driver.detach(slot) else { return };
        // After the shutdown, the client sees the end of the connection.
        if shutdown(&socket, Shutdown::Both).is_ok() {
            self.unread.push(socket);
        }
    }

    fn has_room(&self) -> bool {
        self.holders.len() + self.unread.len() < self.max_holders
    }

    /// Closes the sockets in `unread` that no longer keep more than a medium buffer does.
    fn close_read_sockets(&mut self) {
        self.unread.retain(|socket| {
            send_buffer(socket.as_fd()).is_ok_and(|buffer| buffer.used_bytes > 2 * MEDIUM_BYTES)
        });
    }

    /// Frees a buffer: that of a closed connection whose client has read it, or else an empty one of an open
    /// connection. Returns whether it found one.
    fn make_room(&mut self, usual_bytes: usize, now: Instant, driver: &impl Driver) -> bool {
        let has_just_searched = self.exhausted_at.is_some_and(|at| now < at + SEARCH_INTERVAL);
        if has_just_searched {
            return false;
        }

        self.close_read_sockets();
        if self.has_room() {
            return true;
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

    /// Makes a buffer small again, but only if it is nearly empty. Returns whether it was. A full buffer
    /// would keep its memory, although the connection would no longer count as a holder.
    fn reclaim(&self, socket: BorrowedFd<'_>, usual_bytes: usize) -> Result<bool, Errno> {
        set_socket_send_buffer_size(socket, usual_bytes)?;
        // A UNIX socket is writable while at most a quarter of its buffer is in use. The buffer is small now,
        // so the larger one was nearly empty.
        let writable_sockets = poll(&mut [PollFd::new(&socket, PollFlags::OUT)], Some(&Timespec::default()))?;
        let is_empty = writable_sockets == 1;
        if !is_empty {
            set_socket_send_buffer_size(socket, self.bytes)?;
        }
        Ok(is_empty)
    }
}
