//! Measures how old the saved pods of a server get. It searches the files for names, so it works for every
//! release.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

const FILES: [&str; 2] = ["pods", "pods.journal"];
const POLL: Duration = Duration::from_millis(50);

/// A pod that the API server has just accepted.
pub(super) struct CreatedPod {
    pub(super) name: String,
    pub(super) at: Instant,
}

/// Returns the longest time from the creation of a pod until the state directory had that pod or a later one.
/// Ends when the channel closes.
pub(super) fn longest_unsaved(directory: &Path, created: &Receiver<CreatedPod>) -> Duration {
    let mut unsaved = Vec::new();
    let mut longest = Duration::ZERO;
    // The time and the length with which each file was last searched.
    let mut searched = HashMap::new();
    loop {
        match created.recv_timeout(POLL) {
            Ok(pod) => {
                unsaved.push(pod);
                searched.clear();
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return longest,
        }
        let Some(oldest) = unsaved.first() else { continue };
        longest = longest.max(oldest.at.elapsed());
        for name in FILES {
            let path = directory.join(name);
            let version = path.metadata().ok().map(|file| (file.modified().ok(), file.len()));
            if searched.insert(name, version) != Some(version) {
                let content = fs::read(path).unwrap_or_default();
                let is_saved =
                    |pod: &CreatedPod| memchr::memmem::find(&content, pod.name.as_bytes()).is_some();
                let saved = unsaved.iter().rposition(is_saved).map_or(0, |newest| newest + 1);
                unsaved.drain(..saved);
            }
        }
    }
}
