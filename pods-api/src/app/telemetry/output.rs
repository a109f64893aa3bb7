//! Writes the lines of the log without waiting for their reader.
//!
//! A pipe, a socket or a terminal blocks when its reader stops, as the container runtime does during its
//! upgrade. So threads append their lines to a queue, and only the thread `log` writes. If the queue is full,
//! new lines are dropped and counted. A regular file has no reader to wait for, so each thread writes to it
//! directly.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pods_api_process::lock;
use pods_api_process::supervisor::spawn_thread;
use rustix::fs::{FileType, fstat};

/// The size of the queue: some thousand lines.
const MAX_QUEUED_BYTES: usize = 1 << 20;

/// How long the process waits for the reader of its last lines.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the log goes. Each write is one line, and never fails.
#[derive(Clone)]
pub(crate) struct LogOutput(Arc<Shared>);

struct Shared {
    /// Locked by the thread that writes a line.
    destination: Mutex<Box<dyn Write + Send>>,
    can_block: bool,
    /// Never locked during a write.
    queue: Mutex<LineQueue>,
    /// Notified after a line was queued or written.
    changed: Condvar,
}

#[derive(Default)]
struct LineQueue {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines`, and of the line that is being written.
    bytes: usize,
    has_thread: bool,
    dropped: u64,
    /// How many of the dropped lines the log does not mention yet.
    unreported: u64,
}

impl LogOutput {
    pub(super) fn stderr() -> Self {
        let is_file = fstat(io::stderr()).is_ok_and(|file| FileType::from_raw_mode(file.st_mode).is_file());
        Self::new(io::stderr(), !is_file)
    }

    pub(super) fn new(destination: impl Write + Send + 'static, can_block: bool) -> Self {
        let destination: Mutex<Box<dyn Write + Send>> = Mutex::new(Box::new(destination));
        Self(Arc::new(Shared { destination, can_block, queue: Mutex::default(), changed: Condvar::new() }))
    }

    /// Starts the thread `log`, if it is needed. Until then, lines wait in the queue.
    pub(crate) fn start(&self) -> io::Result<()> {
        let mut queue = self.0.queue();
        if self.0.can_block && !queue.has_thread {
            let shared = Arc::clone(&self.0);
            spawn_thread("log", move || shared.write_queued_lines())?;
            queue.has_thread = true;
        }
        Ok(())
    }

    /// Waits a moment until all lines are written. Call this before the process ends.
    pub(crate) fn finish(&self) {
        if self.start().is_ok() {
            drop(self.0.changed.wait_timeout_while(self.0.queue(), FINISH_TIMEOUT, |queue| queue.bytes > 0));
        } else {
            // The process can start no thread, which is probably why it ends. The last line has the reason.
            let lines = std::mem::take(&mut self.0.queue().lines);
            for line in &lines {
                let _ = self.0.write(line);
            }
        }
    }

    /// The number of lines that were dropped because the queue was full or the write failed.
    pub(crate) fn dropped_lines(&self) -> u64 {
        self.0.queue().dropped
    }

    /// Says why lines are dropped at the moment. `None` if the log works.
    pub(crate) fn problem(&self) -> Option<String> {
        let lines = self.0.queue().unreported;
        if lines == 0 {
            return None;
        }
        let advice = if self.0.can_block {
            "nothing reads standard error; check the container runtime or journald"
        } else {
            "the file of standard error cannot be written; check whether its disk is full"
        };
        Some(format!("dropped {lines} lines: {advice}"))
    }
}

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.0.can_block {
            self.0.enqueue(line);
        } else {
            self.0.write_directly(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, LineQueue> {
        lock(&self.queue)
    }

    fn write(&self, line: &[u8]) -> io::Result<()> {
        lock(&self.destination).write_all(line)
    }

    /// Writes a line on the calling thread, and counts it as dropped if that fails.
    fn write_directly(&self, line: &[u8]) {
        let written = self.write(line);
        let mut queue = self.queue();
        match written {
            // The lines that were dropped before are not logged, because this thread is inside of the
            // subscriber.
            Ok(()) => queue.unreported = 0,
            Err(_) => queue.record_drop(),
        }
    }

    /// Leaves a line to the thread `log`, or drops it if the queue is full.
    fn enqueue(&self, line: &[u8]) {
        let mut queue = self.queue();
        if queue.bytes + line.len() > MAX_QUEUED_BYTES {
            queue.record_drop();
            return;
        }
        queue.bytes += line.len();
        queue.lines.push_back(line.to_vec());
        self.changed.notify_all();
    }

    /// Writes the queued lines until the process ends. Whenever it has caught up, logs how many were dropped.
    fn write_queued_lines(&self) {
        loop {
            let Some(line) = self.wait_for_line() else { continue };
            let written = self.write(&line);

            let mut queue = self.queue();
            queue.bytes -= line.len();
            self.changed.notify_all();
            if written.is_err() {
                queue.record_drop();
            } else if queue.lines.is_empty() && queue.unreported > 0 {
                let lines = std::mem::take(&mut queue.unreported);
                // The warning is a line, too, and needs the lock.
                drop(queue);
                tracing::warn!(lines, "dropped lines of the log, because nothing read standard error");
            }
        }
    }

    /// Waits until the queue has a line, and removes that. Returns `None` only if the lock is poisoned.
    fn wait_for_line(&self) -> Option<Vec<u8>> {
        let queue = self.changed.wait_while(self.queue(), |queue| queue.lines.is_empty());
        queue.unwrap_or_else(PoisonError::into_inner).lines.pop_front()
    }
}

impl LineQueue {
    fn record_drop(&mut self) {
        self.dropped += 1;
        self.unreported += 1;
    }
}
