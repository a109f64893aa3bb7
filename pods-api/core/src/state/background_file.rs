//! A small file of the state directory whose writer never waits for the disk.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use pods_api_process::blocking::Blocking;
use pods_api_process::lock;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{load_file, replace_file};

/// The content of each file whose last write has failed, by its directory and name. Only the thread `disk`
/// locks it.
static UNWRITTEN: Mutex<BTreeMap<(PathBuf, &str), Vec<u8>>> = Mutex::new(BTreeMap::new());

/// A file in JSON. While the disk is busy, only its newest content waits.
#[derive(Debug)]
pub struct BackgroundFile {
    directory: PathBuf,
    name: &'static str,
    /// The content to write. The owner sets it, and the thread `disk` takes it.
    pending: Arc<Mutex<Option<Vec<u8>>>>,
}

impl BackgroundFile {
    pub fn new(directory: &Path, name: &'static str) -> Self {
        Self { directory: directory.to_owned(), name, pending: Arc::default() }
    }

    /// Reads the file, and blocks meanwhile. Returns `None` if it is missing or damaged.
    pub fn load<T: DeserializeOwned>(&self) -> Option<T> {
        load_file(&self.directory, self.name, |text| serde_json::from_slice(&text))
    }

    /// Replaces the file soon. A failure is logged, and [`retry_failed_writes`] tries again.
    pub fn save(&self, value: &impl Serialize) {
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
            write(directory, name, text);
        });
    }
}

/// Repeats the writes that have failed, as on a full disk. Call this every few seconds, on the thread `disk`.
pub fn retry_failed_writes() {
    let unwritten = lock(&UNWRITTEN).clone();
    for ((directory, name), text) in unwritten {
        write(directory, name, text);
    }
}

/// Logs only the first of several failures.
fn write(directory: PathBuf, name: &'static str, text: Vec<u8>) {
    let result = replace_file(&directory, name, |file| file.write_all(&text));
    let file = directory.join(name);
    let Err(error) = result else {
        lock(&UNWRITTEN).remove(&(directory, name));
        return;
    };
    let has_failed_before = lock(&UNWRITTEN).insert((directory, name), text).is_some();
    if !has_failed_before {
        tracing::warn!(file = %file.display(), %error, "cannot save what a restart in an outage needs; retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_write_is_repeated_with_the_newest_content() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("state");
        std::fs::write(&directory, "not a directory").unwrap();
        let file = BackgroundFile::new(&directory, "numbers");
        file.save(&1);
        file.save(&2);

        std::fs::remove_file(&directory).unwrap();
        retry_failed_writes();
        assert_eq!(file.load(), Some(2));
        file.save(&3);
        retry_failed_writes();
        assert_eq!(file.load(), Some(3));
    }
}
