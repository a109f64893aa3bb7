//! Sends references to pages instead of copies, for both drivers.
//!
//! `vmsplice` puts the references into the worker's pipe, and `splice` moves them to the socket. Only the
//! memory of `net/pages` may go this way. So the few other bytes between, such as frame headers, are first
//! copied into such memory. All connections of the worker share the pipe, so **it is empty after each send**.

#![allow(unsafe_code, reason = "hands addresses to the kernel")]

use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use rustix::io::{Errno, ioctl_fionbio};
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};

use super::Outgoing;
use super::counters::{TransportCounters, WorkerCounter};
use super::probe::errno;
use super::send_buffers::MEDIUM_BYTES;
use crate::pages::{AppendOnlyPages, SealedPages};

/// For fewer bytes, the additional system calls cost more than a copy.
const MIN_BYTES: usize = 16 * 1024;

/// The size of the pipe. Each piece of a page counts as a whole one, so this is enough for one turn of a
/// connection.
const PIPE_BYTES: usize = 512 * 1024;

/// The size of each mapping for the bytes between the pages.
const COPIES_BYTES: usize = 128 * 1024;

/// The most pieces that one system call takes.
const VECTORS: usize = 128;

/// The first version of Linux in which `splice` cannot wait for the client. Before, `unix_stream_sendpage`
/// takes a lock that the reader holds during its page faults, even if the socket does not block.
const MIN_KERNEL: [u32; 2] = [6, 5];

/// Sends pages for one worker.
#[derive(Debug, Default)]
pub(super) struct PageSender {
    /// `None` if the kernel is unsuitable, or refuses one of the system calls.
    pipe: Option<(PipeReader, PipeWriter)>,
    /// Copies of the bytes between the pages. When it is full, a new mapping replaces it.
    copies: Option<AppendOnlyPages>,
    copy_reason: Arc<CopyReason>,
}

/// The first reason for which a worker has lost its pipe. Workers set it, and the status reads it.
#[derive(Debug, Default)]
pub(super) struct CopyReason(OnceLock<PagesUnavailable>);

/// What to do with the bytes that [`PageSender::send`] has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnsentBytes {
    /// Copy them into the socket, if there are any.
    Copy,
    /// Try again when the socket is writable.
    Wait,
}

/// The state of a socket's send buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendBufferUsage {
    /// The size as the kernel counts it, which doubles the value of SO_SNDBUF.
    size_bytes: usize,
    pub(super) used_bytes: usize,
}

impl SendBufferUsage {
    pub(super) fn free_bytes(self) -> usize {
        self.size_bytes.saturating_sub(self.used_bytes)
    }
}

/// Why a worker sends no pages.
#[derive(Debug, thiserror::Error)]
enum PagesUnavailable {
    #[error("before Linux 6.5, a send without a copy can wait for the client")]
    OldKernel,
    #[error(
        "cannot create a large pipe: {0}; grant CAP_SETUID, or raise the sysctl fs.pipe-user-pages-soft, and restart the server"
    )]
    Pipe(#[source] io::Error),
    #[error("vmsplice fails: {0}; allow vmsplice and splice in the seccomp profile, and restart the server")]
    Refused(#[source] io::Error),
    #[error("vmsplice copies in this kernel")]
    Copied,
    #[error("cannot empty the pipe of a worker: {0}; restart the server")]
    Stuck(#[source] io::Error),
}

impl CopyReason {
    pub(super) fn describe(&self) -> Option<String> {
        self.0.get().map(ToString::to_string)
    }
}

impl PageSender {
    pub(super) fn new(copy_reason: Arc<CopyReason>) -> Self {
        Self::on_kernel(&rustix::system::uname().release().to_string_lossy(), copy_reason)
    }

    fn on_kernel(release: &str, copy_reason: Arc<CopyReason>) -> Self {
        let mut sender = Self { copy_reason, ..Self::default() };
        match open_checked_pipe(release) {
            Ok(pipe) => sender.pipe = Some(pipe),
            Err(reason) => sender.disable(reason),
        }
        sender
    }

    fn disable(&mut self, reason: PagesUnavailable) {
        self.pipe = None;
        self.copy_reason.0.get_or_init(|| {
            tracing::info!(%reason, "large answers are copied, which takes more CPU time");
            reason
        });
    }

    /// Whether this sender can send pages. Otherwise, it leaves all bytes to be copied.
    pub(super) fn is_enabled(&self) -> bool {
        self.pipe.is_some()
    }

    /// Sends from the start of `outgoing` while that consists of pages. The socket must not block.
    pub(super) fn send(
        &mut self,
        socket: BorrowedFd<'_>,
        outgoing: &mut Outgoing,
        counters: &TransportCounters<WorkerCounter>,
    ) -> UnsentBytes {
        if !self.is_enabled() || outgoing.must_be_copied || !starts_with_pages(outgoing) {
            return UnsentBytes::Copy;
        }
        match self.fill_socket(socket, outgoing, counters) {
            Ok(unsent) => unsent,
            Err(Errno::AGAIN) => UnsentBytes::Wait,
            Err(error @ (Errno::PERM | Errno::ACCESS | Errno::NOSYS | Errno::INVAL | Errno::NOPROTOOPT)) => {
                self.disable(PagesUnavailable::Refused(error.into()));
                UnsentBytes::Copy
            }
            // If the connection has failed, the copy reports that.
            Err(_) => UnsentBytes::Copy,
        }
    }

    /// Moves bytes through the pipe into the socket, until the socket is full or the next bytes must be
    /// copied.
    fn fill_socket(
        &mut self,
        socket: BorrowedFd<'_>,
        outgoing: &mut Outgoing,
        counters: &TransportCounters<WorkerCounter>,
    ) -> Result<UnsentBytes, Errno> {
        // Only the few connections with a larger buffer may keep pages. The kernel doubles the size.
        let buffer = send_buffer(socket)?;
        if buffer.size_bytes < 2 * MEDIUM_BYTES {
            return Ok(UnsentBytes::Copy);
        }

        // Offer only what the socket takes, because the rest must be read from the pipe. A sixteenth is for
        // the kernel's own structures. A socket is writable when three quarters are free, so one without room
        // is not.
        let usable_bytes = buffer.size_bytes - buffer.size_bytes / 16;
        let mut room = usable_bytes.saturating_sub(buffer.used_bytes);
        while room >= MIN_BYTES {
            counters.system_calls.add(2);
            let offered = self.fill_pipe(outgoing, room.min(PIPE_BYTES))?;
            let sent = self.empty_pipe(socket, offered)?;
            outgoing.advance(sent);
            counters.bytes_sent.add(sent);
            counters.bytes_sent_as_pages.add(sent);

            if sent == 0 || !starts_with_pages(outgoing) {
                return Ok(UnsentBytes::Copy);
            }
            let is_full = sent < offered;
            if is_full {
                break;
            }
            room -= sent;
        }
        Ok(UnsentBytes::Wait)
    }

    /// Puts references to at most `limit` bytes from the start of `outgoing` into the pipe. Returns how many.
    /// Bytes that are not in sealed pages are first copied to [`PageSender::copies`].
    fn fill_pipe(&mut self, outgoing: &Outgoing, limit: usize) -> Result<usize, Errno> {
        let has_room = self.copies.as_ref().is_some_and(|copies| copies.free_bytes() >= max_copied(limit));
        if !has_room {
            self.copies = AppendOnlyPages::new(COPIES_BYTES);
        }
        let Some((_, pipe)) = &self.pipe else { return Err(Errno::NOMEM) };
        let Some(copies) = &mut self.copies else { return Err(Errno::NOMEM) };

        let mut vectors = smallvec::SmallVec::<[libc::iovec; VECTORS]>::new();
        for (piece, is_sealed) in pieces(outgoing, limit).take(VECTORS) {
            let piece = if is_sealed { piece } else { copies.append(piece).ok_or(Errno::NOMEM)? };
            // Pieces that are adjacent in memory share a vector.
            if let Some(last) = vectors.last_mut()
                && last.iov_base.addr() + last.iov_len == piece.as_ptr().addr()
            {
                last.iov_len += piece.len();
            } else {
                vectors
                    .push(libc::iovec { iov_base: piece.as_ptr().cast_mut().cast(), iov_len: piece.len() });
            }
        }

        // SAFETY: the vectors refer to `outgoing` and `copies`, which outlive the call. This is the pipe's
        // end for writing, so the kernel only reads them.
        count(unsafe {
            libc::vmsplice(pipe.as_raw_fd(), vectors.as_ptr(), vectors.len(), libc::SPLICE_F_NONBLOCK)
        })
    }

    /// Moves the `length` bytes in the pipe to the socket. Returns how many it has taken, and drops the
    /// others.
    fn empty_pipe(&mut self, socket: BorrowedFd<'_>, length: usize) -> Result<usize, Errno> {
        let (pipe, _) = self.pipe.as_mut().ok_or(Errno::BADF)?;
        // A closed connection raises SIGPIPE, which Rust programs ignore.
        let sent = splice(&*pipe, None, socket, None, length, SpliceFlags::NONBLOCK);
        let left = length - sent.unwrap_or(0);
        if let Err(error) = pipe.read_exact(&mut vec![0; left]) {
            self.disable(PagesUnavailable::Stuck(error));
        }
        sent
    }
}

/// Whether at least the first [`MIN_BYTES`] can be sent as pages.
fn starts_with_pages(outgoing: &Outgoing) -> bool {
    outgoing.len() >= MIN_BYTES
        && pieces(outgoing, MIN_BYTES).map(|(piece, _)| piece.len()).sum::<usize>() == MIN_BYTES
}

/// Returns the first `limit` bytes in pieces, each with whether it is in sealed pages.
///
/// Ends early if too many bytes are not, or if the pages of the pieces are more than twice as large as the
/// pieces. The socket counts only the bytes, but keeps whole pages, and a client can ask for small pieces
/// with its windows.
fn pieces(outgoing: &Outgoing, limit: usize) -> impl Iterator<Item = (&[u8], bool)> {
    let sealed = SealedPages::load();
    let page_bytes = rustix::param::page_size();
    let mut totals = PieceTotals::default();
    outgoing.chunks().map_while(move |chunk| {
        let piece = &chunk[..chunk.len().min(limit - totals.bytes)];
        if piece.is_empty() {
            return None;
        }
        let is_sealed = sealed.contains(piece);
        if is_sealed {
            totals.add_sealed(piece, page_bytes);
        } else {
            totals.add_copied(piece);
        }
        totals.is_within_limits().then_some((piece, is_sealed))
    })
}

/// The sizes of the pieces of one send, and the memory that a socket would keep for them.
#[derive(Default)]
struct PieceTotals {
    bytes: usize,
    /// The size of the pieces that are not in sealed pages.
    copied_bytes: usize,
    /// The size of the whole pages that the other pieces are in.
    kept_bytes: usize,
    /// The number of the page in which the last sealed piece ends.
    last_page: usize,
}

impl PieceTotals {
    fn add_sealed(&mut self, piece: &[u8], page_bytes: usize) {
        let start = piece.as_ptr().addr();
        let first_page = start / page_bytes;
        let last_page = (start + piece.len() - 1) / page_bytes;
        let is_first_page_new = first_page != self.last_page;
        let new_pages = last_page - first_page + usize::from(is_first_page_new);

        self.bytes += piece.len();
        self.kept_bytes += new_pages * page_bytes;
        self.last_page = last_page;
    }

    fn add_copied(&mut self, piece: &[u8]) {
        self.bytes += piece.len();
        self.copied_bytes += piece.len();
    }

    fn is_within_limits(&self) -> bool {
        let copies_little = self.copied_bytes <= max_copied(self.bytes);
        let keeps_little = self.kept_bytes + self.copied_bytes <= 2 * self.bytes + MIN_BYTES / 2;
        copies_little && keeps_little
    }
}

/// How many of so many bytes may be outside of sealed pages. Their copy needs new pages, which cost more than
/// the socket's.
fn max_copied(bytes: usize) -> usize {
    2048 + bytes / 8
}

/// Opens the pipe of a worker, if the kernel with this release is suitable.
fn open_checked_pipe(release: &str) -> Result<(PipeReader, PipeWriter), PagesUnavailable> {
    let version =
        release.split(|letter: char| !letter.is_ascii_digit()).map_while(|number| number.parse::<u32>().ok());
    if version.lt(MIN_KERNEL) {
        return Err(PagesUnavailable::OldKernel);
    }

    let pipe = open_pipe().map_err(PagesUnavailable::Pipe)?;
    let (reader, writer) = &pipe;
    match passes_references(reader, writer) {
        Ok(true) => Ok(pipe),
        Ok(false) => Err(PagesUnavailable::Copied),
        Err(error) => Err(PagesUnavailable::Refused(error)),
    }
}

/// Whether the reader of a pipe sees a change that is made after `vmsplice`. Leaves the pipe empty.
fn passes_references(mut reader: &PipeReader, writer: &PipeWriter) -> io::Result<bool> {
    // Atomic, because the kernel shares the byte until the read.
    let byte = AtomicU8::new(0);
    let vector = libc::iovec { iov_base: byte.as_ptr().cast(), iov_len: 1 };
    // SAFETY: the vector refers to `byte`, which outlives the call. This is the pipe's end for writing, so
    // the kernel only reads it.
    count(unsafe { libc::vmsplice(writer.as_raw_fd(), &raw const vector, 1, libc::SPLICE_F_NONBLOCK) })?;
    byte.store(1, Ordering::SeqCst);
    let mut received = [0];
    reader.read_exact(&mut received)?;
    Ok(received == [1])
}

fn open_pipe() -> io::Result<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    ioctl_fionbio(&reader, true)?;
    fcntl_setpipe_size(&writer, PIPE_BYTES)?;
    Ok((reader, writer))
}

/// Returns the size of a socket's send buffer, and how much of it is in use.
pub(super) fn send_buffer(socket: BorrowedFd<'_>) -> Result<SendBufferUsage, Errno> {
    let fd = socket.as_raw_fd();
    let mut memory = [0_u32; 4];
    let mut length = size_of_val(&memory) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
    count(unsafe {
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_MEMINFO, memory.as_mut_ptr().cast(), &raw mut length)
    })?;
    // SK_MEMINFO_WMEM_ALLOC and SK_MEMINFO_SNDBUF of linux/sock_diag.h.
    let [_, _, used, size] = memory;
    Ok(SendBufferUsage { size_bytes: size as usize, used_bytes: used as usize })
}

/// Converts the result of a system call.
fn count(result: impl TryInto<usize>) -> Result<usize, Errno> {
    result.try_into().map_err(|_| errno(&io::Error::last_os_error()))
}

#[cfg(test)]
mod tests;
