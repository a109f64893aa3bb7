//! A JSON file in the state directory that follows a value in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::FutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::{load_file, replace_file};
use crate::util::blocking::Blocking;

/// The shortest time between two saves.
const PAUSE: Duration = Duration::from_secs(1);

/// After a large file the pause is longer, so that no caller can wear out the disk.
const BYTES_PER_SECOND: u64 = 32 << 10;

/// The pause after a failed save.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The file.
pub(crate) struct SavedFile {
    directory: PathBuf,
    name: &'static str,
    /// Notified after each change of the value. [`SavedFile::keep_saved`] waits for it.
    changed: Notify,
}

impl SavedFile {
    pub(crate) fn new(directory: &Path, name: &'static str) -> Self {
        Self { directory: directory.to_owned(), name, changed: Notify::new() }
    }

    /// Reads the file. Returns the default if it is missing or damaged, because the API server has everything
    /// again.
    pub(crate) fn load<T: DeserializeOwned + Default>(&self) -> T {
        load_file(&self.directory, self.name, |text| serde_json::from_slice(&text)).unwrap_or_default()
    }

    /// Makes [`SavedFile::keep_saved`] save the value soon.
    pub(crate) fn mark_changed(&self) {
        self.changed.notify_one();
    }

    /// Saves the value after each change. When `stopped` completes, saves the last change and returns.
    pub(crate) async fn keep_saved<T: Serialize + Send + 'static>(
        &self,
        value: impl Fn() -> T,
        stopped: impl Future<Output = ()>,
    ) {
        let mut stopped = std::pin::pin!(stopped);
        let mut has_failed = false;
        loop {
            let written = tokio::select! {
                biased;
                () = &mut stopped => break,
                () = self.changed.notified() => self.save(value(), has_failed).await,
            };
            has_failed = written.is_none();

            let pause = match written {
                Some(bytes) => PAUSE.max(Duration::from_secs(bytes / BYTES_PER_SECOND)),
                None => RETRY_DELAY,
            };
            tokio::select! {
                () = &mut stopped => break,
                () = sleep(pause) => {}
            }
        }

        let has_unsaved_change = self.changed.notified().now_or_never().is_some();
        if has_unsaved_change {
            self.save(value(), has_failed).await;
        }
    }

    /// Returns the size of the file, or `None` after a failure. Logs only the first of several failures.
    async fn save(&self, value: impl Serialize + Send + 'static, has_failed_before: bool) -> Option<u64> {
        let directory = self.directory.clone();
        let name = self.name;
        let write = move || {
            replace_file(&directory, name, |file| Ok(serde_json::to_writer(file, &value)?))?;
            io::Result::Ok(directory.join(name).metadata().map_or(0, |file| file.len()))
        };
        let error = match Blocking::Disk.run(write).await {
            Ok(bytes) => return Some(bytes),
            Err(error) => error,
        };

        if !has_failed_before {
            let file = self.directory.join(name);
            tracing::warn!(file = %file.display(), %error, "cannot save what agents need in an outage; retrying");
        }
        // This makes `keep_saved` try again.
        self.mark_changed();
        None
    }
}

/// Saves a list of shared values as a list of the values, for `#[serde(with)]`.
pub(crate) mod shared_values {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(list: &[Arc<T>], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(list.iter().map(|value| &**value))
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<Arc<T>>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().map(Arc::new).collect())
    }
}
