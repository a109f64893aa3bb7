//! A connection that other tasks can inspect and close while hyper, or a tunnel, reads and writes it.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use pods_api_core::apiserver::connector::ServerStream;
use pods_api_process::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// The connection. Only the thread `http` locks it.
pub(super) struct SharedStream(Arc<Mutex<StreamSlot>>);

/// Refers to a connection, without keeping it open.
#[derive(Clone)]
pub(super) struct StreamHandle(Weak<Mutex<StreamSlot>>);

struct StreamSlot {
    /// `None` after [`StreamHandle::close`].
    stream: Option<Box<dyn ServerStream>>,
    /// The task that reads and writes the stream.
    task: Waker,
    last_read: Instant,
}

impl SharedStream {
    pub(super) fn new(stream: Box<dyn ServerStream>) -> (Self, StreamHandle) {
        let slot =
            StreamSlot { stream: Some(stream), task: Waker::noop().clone(), last_read: Instant::now() };
        let slot = Arc::new(Mutex::new(slot));
        let handle = StreamHandle(Arc::downgrade(&slot));
        (Self(slot), handle)
    }

    fn poll<T>(
        &self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Box<dyn ServerStream>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut slot = lock(&self.0);
        slot.task.clone_from(context.waker());
        operation(Pin::new(slot.stream.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?), context)
    }
}

impl StreamHandle {
    pub(super) fn is_open(&self) -> bool {
        self.with(|slot| slot.stream.is_some())
    }

    pub(super) fn has_received_since(&self, time: Instant) -> bool {
        self.with(|slot| slot.last_read > time) || self.unread_bytes() > 0
    }

    /// The bytes in the receive buffer of the socket.
    pub(super) fn unread_bytes(&self) -> usize {
        let bytes = self.with(|slot| rustix::io::ioctl_fionread(slot.stream.as_ref()?.socket()?).ok());
        bytes.unwrap_or_default() as usize
    }

    pub(super) fn close(&self) {
        self.with(|slot| {
            slot.stream = None;
            slot.task.wake_by_ref();
        });
    }

    /// Calls `work` with the locked connection. Returns the default if the connection has been dropped.
    fn with<T: Default>(&self, work: impl FnOnce(&mut StreamSlot) -> T) -> T {
        let Some(slot) = self.0.upgrade() else { return T::default() };
        work(&mut lock(&slot))
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.poll(context, |stream, context| stream.poll_read(context, buffer));
        if matches!(read, Poll::Ready(Ok(()))) {
            lock(&self.0).last_read = Instant::now();
        }
        read
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, AsyncWrite::poll_shutdown)
    }
}
