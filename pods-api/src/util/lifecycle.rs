//! The signals that stop the server, and the threads that run until they are stopped.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// The most threads for blocking calls of an [`AsyncThread`]. A call that hangs, such as a DNS lookup or a read of a
/// container's file, keeps one of them.
const MAX_BLOCKING_CALLS: usize = 8;

/// Receives SIGTERM and SIGINT from its creation on.
#[derive(Debug)]
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Registers handlers for both signals.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the first signal and returns its name.
    pub(crate) async fn received(mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// A thread with its own tokio runtime, which runs one future. The future may block, because no other one runs there.
///
/// Dropping this drops the future, and waits for the end of the thread.
#[derive(Debug)]
pub(crate) struct AsyncThread {
    pub(crate) name: &'static str,
    pub(crate) runtime: Handle,
    /// Dropped to stop the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl AsyncThread {
    /// Starts the thread, which runs the future that `work` returns.
    pub(crate) fn spawn<F: Future<Output = ()>>(
        name: &'static str,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel::<()>();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().max_blocking_threads(MAX_BLOCKING_CALLS).build()?;
        let handle = runtime.handle().clone();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = work() => {}
                    _ = stopped => {}
                }
            });
            // Do not wait for a blocking call that hangs.
            runtime.shutdown_background();
        })?;
        Ok(Self { name, runtime: handle, stop: Some(stop), thread: Some(thread) })
    }

    /// Whether the thread runs. It does until it is stopped, unless it panics.
    pub(crate) fn is_running(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

impl Drop for AsyncThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the {} thread panicked", self.name);
        }
    }
}
