//! The lock file next to a socket, which decides between servers that start at the same time.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::BindError;
use super::other_server::{SocketState, examine};
use super::socket_path::{FileId, SocketPath, file_id};

/// How long to wait for the lock. Another server holds it for a short time when it starts or ends.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The lock of a socket path. A server holds it from before it binds the socket until it has removed it. When
/// a process ends, the kernel releases the lock, and only the file remains.
#[derive(Debug)]
pub(super) struct StartLock {
    path: SocketPath,
    id: FileId,
    file: File,
    /// Whether the socket's file and this one stay for the next server. Only the listener's owner uses it.
    keeps_files: AtomicBool,
}

impl StartLock {
    /// Takes the lock.
    ///
    /// # Errors
    /// Fails if another server uses the path or holds the lock.
    pub(super) fn take(path: &SocketPath) -> Result<Arc<Self>, BindError> {
        Self::wait_for(path, || match examine(path, Duration::ZERO)? {
            SocketState::Served(owner) => Err(BindError::Served { path: path.full().into(), owner }),
            _ => Ok(()),
        })
    }

    /// Takes the lock. Calls `check` while another process has it, and gives up if that fails.
    pub(super) fn wait_for(
        path: &SocketPath,
        check: impl Fn() -> Result<(), BindError>,
    ) -> Result<Arc<Self>, BindError> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(lock) = Self::try_take(path)? {
                return Ok(Arc::new(lock));
            }
            check()?;
            if Instant::now() >= deadline {
                let name = path.lock_name();
                return Err(BindError::Locked {
                    path: path.full().with_file_name(&name),
                    pid: read_pid(path),
                });
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Takes the lock. `None` if another process has it, or has just removed its file.
    fn try_take(path: &SocketPath) -> Result<Option<Self>, BindError> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let name = path.lock_name();
        let file = match rustix::fs::openat(path.directory(), &name, flags, Mode::RUSR | Mode::WUSR) {
            Ok(file) => File::from(file),
            Err(Errno::LOOP) => {
                return Err(BindError::Symlink { path: path.full().with_file_name(&name) });
            }
            Err(cause) => return Err(path.error("open the lock of", cause)),
        };

        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(Errno::WOULDBLOCK) => return Ok(None),
            Err(cause) => return Err(path.error("lock", cause)),
        }
        let status = rustix::fs::fstat(&file).map_err(|cause| path.error("stat the lock of", cause))?;
        let lock =
            Self { path: path.clone(), id: file_id(&status), file, keeps_files: AtomicBool::new(false) };

        // A server that ends removes the file before it releases the lock. A lock on a removed file excludes
        // no other server, because the next one creates a new file.
        if !lock.is_in_place()? {
            return Ok(None);
        }

        // The process ID is only for error messages, so ignore errors such as a full disk.
        if let Err(error) = lock.write_pid() {
            tracing::debug!(%error, "could not write the process ID to the lock file");
        }
        Ok(Some(lock))
    }

    /// Whether a process holds the lock of this path.
    pub(super) fn is_held(path: &SocketPath) -> bool {
        let Some(file) = open_for_reading(path) else { return false };
        rustix::fs::flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK)
    }

    /// Whether the lock file of this path exists, but no process holds the lock.
    pub(super) fn is_abandoned(path: &SocketPath) -> bool {
        let Some(file) = open_for_reading(path) else { return false };
        rustix::fs::flock(file, FlockOperation::NonBlockingLockShared).is_ok()
    }

    pub(super) fn set_keeps_files(&self, keeps_files: bool) {
        self.keeps_files.store(keeps_files, Ordering::Relaxed);
    }

    pub(super) fn keeps_files(&self) -> bool {
        self.keeps_files.load(Ordering::Relaxed)
    }

    fn write_pid(&self) -> io::Result<()> {
        self.file.set_len(0)?;
        writeln!(&self.file, "{}", std::process::id())
    }

    /// Whether the path of the lock file still leads to this file.
    pub(super) fn is_in_place(&self) -> Result<bool, BindError> {
        Ok(self.path.stat(&self.path.lock_name())?.is_some_and(|found| found.id == self.id))
    }
}

impl Drop for StartLock {
    fn drop(&mut self) {
        if !self.keeps_files() && matches!(self.is_in_place(), Ok(true)) {
            self.path.remove(&self.path.lock_name());
        }
    }
}

fn open_for_reading(path: &SocketPath) -> Option<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    rustix::fs::openat(path.directory(), path.lock_name(), flags, Mode::empty()).ok().map(File::from)
}

/// Reads the process ID in a lock file.
fn read_pid(path: &SocketPath) -> Option<u32> {
    let mut text = String::new();
    open_for_reading(path)?.take(16).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}
