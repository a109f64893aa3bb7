//! Sends with a system call of its own, for both drivers.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;

use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendFlags};

use super::Outgoing;
use super::counters::{TransportCounters, WorkerCounter};

/// The most pieces that one system call sends.
const VECTORS: usize = 64;

/// Sends `outgoing` until everything is sent or the socket is full.
pub(super) fn send_directly(
    socket: BorrowedFd<'_>,
    outgoing: &mut Outgoing,
    counters: &TransportCounters<WorkerCounter>,
) -> Result<(), Errno> {
    let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
    while !outgoing.is_empty() {
        let mut vectors = [IoSlice::new(&[]); VECTORS];
        let mut count = 0;
        let mut offered = 0;
        for (vector, chunk) in vectors.iter_mut().zip(outgoing.chunks()) {
            *vector = IoSlice::new(chunk);
            count += 1;
            offered += chunk.len();
        }

        counters.system_calls.add(1);
        let mut no_control = SendAncillaryBuffer::default();
        match rustix::net::sendmsg(socket, &vectors[..count], &mut no_control, flags) {
            Ok(length) => {
                outgoing.advance(length);
                counters.bytes_sent.add(length);
                // The socket is full if it has not taken everything.
                if length < offered {
                    break;
                }
            }
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => break,
            Err(cause) => return Err(cause),
        }
    }
    Ok(())
}
