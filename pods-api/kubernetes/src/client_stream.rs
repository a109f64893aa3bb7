//! The socket of a client, and the moment at which that client leaves. Runs on the thread `http`.
//!
//! Hyper notices that only when it reads. But it reads nothing while it has the next request in its buffer. A
//! watch or a waiting lookup would then stay in its caller's share until it has something to write. So the
//! connection waits for the socket to be closed, too, and shares the write half with hyper for that.

use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// An interest that is ready once the peer has closed its side, also if unread bytes come before that. No socket
/// is registered for priority data, so nothing else makes it ready.
pub(super) const READ_CLOSED: Interest = Interest::PRIORITY;

/// The socket of a client.
pub(super) trait ClientStream: AsyncRead + AsyncWrite + Send + Sized + 'static {
    /// Returns a future that completes when the client has closed its side.
    fn departure(&self) -> impl Future<Output = ()> + Send + use<Self>;
}

/// A client of the UNIX socket.
pub(super) struct UnixClient {
    reader: OwnedReadHalf,
    writer: Arc<OwnedWriteHalf>,
}

impl UnixClient {
    pub(super) fn new(stream: UnixStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader, writer: Arc::new(writer) }
    }
}

impl ClientStream for UnixClient {
    fn departure(&self) -> impl Future<Output = ()> + Send + use<> {
        let writer = self.writer.clone();
        async move {
            // It fails only when the runtime ends.
            let _ = writer.ready(READ_CLOSED).await;
        }
    }
}

impl AsyncRead for UnixClient {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

impl AsyncWrite for UnixClient {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream: &UnixStream = self.reader.as_ref();
        poll_write(|| stream.poll_write_ready(context), || stream.try_write_vectored(slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(self.reader.as_ref()).shutdown(Shutdown::Write))
    }
}

/// Writes to a shared socket as soon as that takes bytes.
pub(super) fn poll_write(
    mut poll_ready: impl FnMut() -> Poll<io::Result<()>>,
    try_write: impl Fn() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(poll_ready())?;
        match try_write() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
    }
}
