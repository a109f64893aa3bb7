//! A JSON file in the state directory that follows a value in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::FutureExt as _;
use pods_api_process::blocking::Blocking;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::{load_file, replace_file};

/// The shortest time between two saves.
const PAUSE: Duration = Duration::from_secs(1);

/// After a large file the pause is longer, so that no caller can wear out the disk.
const BYTES_PER_SECOND: u64 = 32 << 10;

/// The pause after a failed save.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The file.
pub struct SavedFile {
    directory: PathBuf,
    name: &'static str,
    /// Notified after each change of the value. [`SavedFile::keep_saved`] waits for it.
    changed: Notify,
}

impl SavedFile {
    pub fn new(directory: &Path, name: &'static str) -> Self {
        Self { directory: directory.to_owned(), name, changed: Notify::new() }
    }

    /// Reads the file. Returns the default if it is missing or damaged, because the API server has everything
    /// again.
    pub fn load<T: DeserializeOwned + Default>(&self) -> T {
        load_file(&self.directory, self.name, |text| serde_json::from_slice(&text)).unwrap_or_default()
    }

    /// Makes [`SavedFile::keep_saved`] save the value soon.
    pub fn mark_changed(&self) {
        self.changed.notify_one();
    }

    /// Saves the value after each change. When `stopped` completes, saves the last change and returns.
    pub async fn keep_saved<T: Serialize + Send + 'static>(
        &self,
        value: impl Fn() -> T,
        stopped: impl Future<Output = ()>,
    ) {
        let next_write = || {
            let value = value();
            move |directory: &Path, name: &str| {
                replace_file(directory, name, |file| Ok(serde_json::to_writer(file, &value)?))?;
                Ok(pause_after(directory.join(name).metadata().map_or(0, |file| file.len())))
            }
        };
        self.keep_written(next_write, stopped).await;
    }

    /// Like [`SavedFile::keep_saved`], for an owner that writes the file itself. The result of `next_write`
    /// runs on the thread `disk`. It gets the directory and the name, and returns the pause until the next
    /// save.
    pub(crate) async fn keep_written<W>(&self, next_write: impl Fn() -> W, stopped: impl Future<Output = ()>)
    where
        W: FnOnce(&Path, &str) -> io::Result<Duration> + Send + 'static,
    {
        let mut stopped = std::pin::pin!(stopped);
        let mut has_failed = false;
        loop {
            let pause = tokio::select! {
                biased;
                () = &mut stopped => break,
                () = self.changed.notified() => self.save(next_write(), has_failed).await,
            };
            has_failed = pause.is_none();

            tokio::select! {
                () = &mut stopped => break,
                () = sleep(pause.unwrap_or(RETRY_DELAY)) => {}
            }
        }

        let has_unsaved_change = self.changed.notified().now_or_never().is_some();
        if has_unsaved_change {
            self.save(next_write(), has_failed).await;
        }
    }

    /// Calls `call` with the directory and the name, on a thread for blocking calls.
    pub(crate) async fn access<T: Send + 'static>(
        &self,
        threads: Blocking,
        call: impl FnOnce(&Path, &str) -> T + Send + 'static,
    ) -> T {
        let directory = self.directory.clone();
        let name = self.name;
        threads.run(move || call(&directory, name)).await
    }

    /// Returns the pause after the save, or `None` after a failure. Logs only the first of several failures.
    async fn save(
        &self,
        write: impl FnOnce(&Path, &str) -> io::Result<Duration> + Send + 'static,
        has_failed_before: bool,
    ) -> Option<Duration> {
        let error = match self.access(Blocking::Disk, write).await {
            Ok(pause) => return Some(pause),
            Err(error) => error,
        };

        if !has_failed_before {
            let file = self.directory.join(self.name);
            tracing::warn!(file = %file.display(), %error, "cannot save what agents need in an outage; retrying");
        }
        // This makes `keep_written` try again.
        self.mark_changed();
        None
    }
}

/// The pause after a save that has written this much.
pub(crate) fn pause_after(bytes: u64) -> Duration {
    PAUSE.max(Duration::from_secs(bytes / BYTES_PER_SECOND))
}

/// Saves a list of shared values as a list of the values, for `#[serde(with)]`.
pub mod shared_values {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<T: Serialize, S: Serializer>(list: &[Arc<T>], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(list.iter().map(|value| &**value))
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<Arc<T>>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().map(Arc::new).collect())
    }
}
