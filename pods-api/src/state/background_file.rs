//! A small file of the state directory whose writer never waits for the disk.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{load_file, replace_file};
use crate::util::blocking::Blocking;
use crate::util::lock;

/// A file in JSON. While the disk is busy, only its newest content waits.
#[derive(Debug)]
pub(crate) struct BackgroundFile {
    directory: PathBuf,
    name: &'static str,
    /// The content to write. The owner sets it, and the thread `disk` takes it.
    pending: Arc<Mutex<Option<Vec<u8>>>>,
}

impl BackgroundFile {
    pub(crate) fn new(directory: &Path, name: &'static str) -> Self {
        Self { directory: directory.to_owned(), name, pending: Arc::default() }
    }

    /// Reads the file, and blocks meanwhile. Returns `None` if it is missing or damaged.
    pub(crate) fn load<T: DeserializeOwned>(&self) -> Option<T> {
        load_file(&self.directory, self.name, |text| serde_json::from_slice(&text))
    }

    /// Replaces the file soon. A failure is logged, and the next call tries again.
    pub(crate) fn save(&self, value: &impl Serialize) {
        let text = serde_json::to_vec(value).expect("all keys of saved values are strings");
        let is_write_queued = lock(&self.pending).replace(text).is_some();
        if is_write_queued {
            // That write takes the new content.
            return;
        }

        let directory = self.directory.clone();
        let name = self.name;
        let pending = self.pending.clone();
        Blocking::Disk.submit(move || {
            let text = lock(&pending).take().unwrap_or_default();
            if let Err(error) = replace_file(&directory, name, |file| file.write_all(&text)) {
                let file = directory.join(name);
                tracing::warn!(file = %file.display(), %error, "cannot save what a restart in an outage needs");
            }
        });
    }
}
