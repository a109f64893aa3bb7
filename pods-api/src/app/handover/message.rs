//! The messages of a handover. Each is one line of JSON, and the two servers take turns.
//!
//! Servers of different versions exchange them. So a later version may add fields with defaults, but may
//! change nothing.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;

/// How long a server waits for a message that it can do without.
const TIMEOUT: Duration = Duration::from_secs(20);

const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// The most sockets in a message. A server has six.
const MAX_SOCKETS: usize = 32;

/// What one server says to the other.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum HandoverMessage {
    /// A new server wants to serve this path.
    Hello { socket: PathBuf },
    /// The running server will hand over.
    Welcome,
    /// It will not, after `Hello`; or not now, after `Ask`.
    Refused { reason: String },
    /// The new server is ready, but these of its sources do not work.
    Ask { socket: PathBuf, failing: Vec<String> },
    /// The names of the sockets that come with this message, and the newest revision.
    Offer { names: Vec<String>, revision: u64 },
    /// The new server will serve. It uses the UNIX sockets with these names, so their files must stay.
    Take { names: Vec<String> },
    /// The running server accepts no more connections, and saves nothing more.
    Released,
}

/// A connection to the other server.
#[derive(Debug)]
pub(super) struct HandoverConnection(UnixStream);

impl HandoverConnection {
    /// Fails if the other end runs as another user.
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        match stream.peer_cred()?.uid() {
            uid if uid == rustix::process::geteuid().as_raw() => Ok(Self(stream)),
            uid => Err(io::Error::other(format!("the other process runs as the user {uid}"))),
        }
    }

    /// Sends a message, and passes `sockets` with it.
    pub(super) async fn send(
        &mut self,
        message: &HandoverMessage,
        sockets: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        // The sockets go with the first part of the line.
        let sent = self.0.async_io(Interest::WRITABLE, || self.try_send(&line, sockets)).await?;
        self.0.write_all(&line[sent..]).await
    }

    /// Sends the sockets and as many of the bytes as fit, without waiting. Returns the number of bytes.
    fn try_send(&self, bytes: &[u8], sockets: &[BorrowedFd<'_>]) -> io::Result<usize> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_SOCKETS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !sockets.is_empty() {
            let do_sockets_fit = control.push(SendAncillaryMessage::ScmRights(sockets));
            if !do_sockets_fit {
                return Err(io::Error::other("too many sockets"));
            }
        }
        Ok(sendmsg(&self.0, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
    }

    /// Waits for a message, but not longer than [`TIMEOUT`].
    pub(super) async fn receive(&self) -> io::Result<(HandoverMessage, Vec<OwnedFd>)> {
        tokio::time::timeout(TIMEOUT, self.receive_patiently()).await?
    }

    /// Waits for a message, or for the end of the connection.
    pub(super) async fn receive_patiently(&self) -> io::Result<(HandoverMessage, Vec<OwnedFd>)> {
        let mut line = Vec::new();
        let mut sockets = Vec::new();
        while !line.ends_with(b"\n") {
            let length =
                self.0.async_io(Interest::READABLE, || self.try_receive(&mut line, &mut sockets)).await?;
            if length == 0 {
                return Err(io::Error::other("the other server has closed the connection"));
            }
            if line.len() > MAX_MESSAGE_BYTES || sockets.len() > MAX_SOCKETS {
                return Err(io::Error::other("the message is too large"));
            }
        }
        Ok((serde_json::from_slice(&line)?, sockets))
    }

    /// Appends the bytes and the sockets that have arrived, without waiting. Returns the number of bytes.
    fn try_receive(&self, line: &mut Vec<u8>, sockets: &mut Vec<OwnedFd>) -> io::Result<usize> {
        let mut bytes = [0; 4096];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_SOCKETS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let parts = &mut [IoSliceMut::new(&mut bytes)];
        let length = recvmsg(&self.0, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                sockets.extend(received);
            }
        }
        line.extend_from_slice(&bytes[..length]);
        Ok(length)
    }
}

/// The error for a message that is not the next one of a handover.
pub(super) fn unexpected(message: &HandoverMessage) -> io::Error {
    io::Error::other(format!("unexpected message {message:?}"))
}
