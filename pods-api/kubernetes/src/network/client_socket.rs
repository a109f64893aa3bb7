//! Limits what the kernel holds for a TCP client that does not read.
//!
//! Socket buffers count towards the memory limit of the container. By default, a socket takes megabytes of a
//! response, and keeps them for minutes after it was closed. This one takes few bytes that it cannot send,
//! and stays open, and so within the limits of connections, until it has sent them. If it is dropped earlier,
//! it discards them.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use crate::client_stream::{ClientStream, READ_CLOSED, poll_write};
use crate::connection::STALL_TIMEOUT;

/// How many bytes can wait in the socket for the client's window.
const MAX_UNSENT_BYTES: u32 = 64 << 10;

/// The client is on the same node, so a request needs no large window.
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;

/// Since when the socket has taken no bytes, while a write waits. The task of the connection is on both ends.
pub type BlockedSince = watch::Receiver<Option<Instant>>;

/// The socket of a client.
pub(super) struct ClientSocket {
    reader: OwnedReadHalf,
    writer: Arc<OwnedWriteHalf>,
    blocked_since: watch::Sender<Option<Instant>>,
    /// Limits the time for which a shutdown waits for the client.
    shutdown: Option<Pin<Box<Sleep>>>,
}

impl ClientSocket {
    /// Sets the options of a new socket. If that fails, the connection works all the same.
    pub(super) fn new(stream: TcpStream) -> Self {
        // Events are small, and clients wait for them.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
        let _ = SockRef::from(&stream).set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
        let (reader, writer) = stream.into_split();
        Self { reader, writer: Arc::new(writer), blocked_since: watch::Sender::default(), shutdown: None }
    }

    pub(super) fn stream(&self) -> &TcpStream {
        self.reader.as_ref()
    }

    pub(super) fn blocked_since(&self) -> BlockedSince {
        self.blocked_since.subscribe()
    }

    /// Records whether the socket is blocked, by the result of a write, and returns that result.
    fn record<T>(&self, write: Poll<T>) -> Poll<T> {
        let was_blocked = self.blocked_since.borrow().is_some();
        let is_blocked = write.is_pending();
        if is_blocked != was_blocked {
            let since = if is_blocked { Some(Instant::now()) } else { None };
            self.blocked_since.send_replace(since);
        }
        write
    }

    /// Fails with `WouldBlock` while the socket has unsent bytes. It becomes writable when it has none.
    fn check_sent(&self) -> io::Result<()> {
        SockRef::from(self.stream()).set_tcp_notsent_lowat(1)?;
        let ready = rustix::event::poll(
            &mut [PollFd::new(self.stream(), PollFlags::OUT)],
            Some(&Timespec::default()),
        )?;
        if ready == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
    }
}

impl ClientStream for ClientSocket {
    fn departure(&self) -> impl Future<Output = ()> + Send + use<> {
        let writer = self.writer.clone();
        async move {
            // It fails only when the runtime ends.
            let _ = writer.ready(READ_CLOSED).await;
        }
    }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.stream();
        self.record(poll_write(|| stream.poll_write_ready(context), || stream.try_write_vectored(slices)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Waits until the socket has sent all bytes, but not longer than [`STALL_TIMEOUT`], and then shuts it
    /// down.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while would_block(self.stream().try_io(Interest::WRITABLE, || self.check_sent())) {
            let timer = self.shutdown.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
            if timer.as_mut().poll(context).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            let writable = self.stream().poll_write_ready(context);
            ready!(self.record(writable))?;
        }
        Poll::Ready(SockRef::from(self.stream()).shutdown(Shutdown::Write))
    }
}

impl Drop for ClientSocket {
    fn drop(&mut self) {
        if would_block(self.check_sent()) {
            // The close then resets the connection.
            let _ = SockRef::from(self.stream()).set_linger(Some(Duration::ZERO));
        }
    }
}

fn would_block(result: io::Result<()>) -> bool {
    result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncWriteExt as _, copy, sink};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Returns a socket that takes no more bytes, its client, and the number of bytes that it has taken.
    async fn filled() -> (ClientSocket, TcpStream, u64) {
        let (listener, client) =
            (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpSocket::new_v4().unwrap());
        client.set_recv_buffer_size(8 << 10).unwrap();
        let client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let mut socket = ClientSocket::new(listener.accept().await.unwrap().0);
        socket.stream().writable().await.unwrap();
        let written = std::iter::from_fn(|| socket.write(&[0; 64 << 10]).now_or_never());
        let written = written.map(|bytes| bytes.unwrap() as u64).sum();
        (socket, client, written)
    }

    #[tokio::test]
    async fn socket_holds_little_and_stays_open_until_it_has_sent_that() {
        let (mut socket, mut client, written) = filled().await;
        assert!(written < 256 << 10 && socket.blocked_since().borrow().is_some(), "{written}");
        assert!(socket.shutdown().now_or_never().is_none());
        tokio::spawn(async move { socket.shutdown().await });
        assert_eq!(copy(&mut client, &mut sink()).await.unwrap(), written);
    }

    #[tokio::test]
    async fn dropped_socket_leaves_nothing_in_the_kernel() {
        let (socket, mut client, _) = filled().await;
        drop(socket);
        assert_eq!(copy(&mut client, &mut sink()).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
