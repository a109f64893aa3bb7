//! Finds out which namespace each pod belongs to. The control thread runs this, once a client has asked.
//!
//! A namespace can be deleted and created again for another tenant, and a watch can be late by any time. So
//! the watches of pods and of namespaces cannot tell which namespace a pod was created in. The rule is:
//!
//! > A pod belongs to the namespace that the API server returns in a consistent read which began after this
//! > server first had the pod, unless that namespace has a later `creationTimestamp` than the pod.
//!
//! The pod existed before the read, so the read cannot return an earlier namespace of that name. A later one
//! was created after the pod. The result is the pod's *verdict*, and never changes. A static pod has no time
//! of creation, so it has whichever namespace has its name while it runs.
//!
//! [`decider`] applies the rule, and [`schedule`] says when to read. [`VerdictWriter`] makes the requests and
//! publishes the [`verdicts`], which workers read and [`saved`] keeps for the next start.

mod decider;
mod saved;
mod schedule;
mod verdicts;
mod writer;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

#[cfg(test)]
pub(crate) use self::decider::{Answer, Decider, Evidence, Read};
#[cfg(test)]
pub(crate) use self::saved::SavedVerdicts;
use self::saved::VerdictFile;
pub(crate) use self::verdicts::{Verdict, Verdicts};
pub use self::writer::PodSources;
pub(crate) use self::writer::VerdictWriter;
use pods_api_process::lock;

use super::MAX_SAVE_PAUSE;
use crate::pod::ArcCell;
use crate::state::saved_file::{SavedFile, pause_after};

/// What the [`VerdictWriter`] shares with other threads.
pub struct PodNamespaces {
    /// Only the writer stores.
    pub(crate) verdicts: ArcCell<Verdicts>,
    /// Why the last read has failed, while pods wait for one. The writer stores it, and `doctor` shows it.
    pub(crate) problem: ArcCell<Option<String>>,
    /// Relaxed, because only the metrics read it.
    reads: AtomicU64,
    /// `None` without a state directory.
    file: Option<SavedFile>,
}

impl PodNamespaces {
    pub(super) fn new(state_directory: Option<&Path>) -> Self {
        Self {
            verdicts: ArcCell::default(),
            problem: ArcCell::default(),
            reads: AtomicU64::new(0),
            file: state_directory.map(|directory| SavedFile::new(directory, saved::FILE)),
        }
    }

    /// How many requests for one namespace were sent.
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Saves the verdicts after each change. When `stopped` completes, saves the last change and returns.
    pub(super) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        let Some(file) = &self.file else { return stopped.await };
        // Only the thread `disk` locks it.
        let writer = Arc::new(Mutex::new(VerdictFile::default()));
        let next_write = || {
            let verdicts = self.verdicts.load_full();
            let writer = writer.clone();
            move |directory: &Path, _: &str| {
                let bytes = lock(&writer).save(directory, verdicts)?;
                Ok(pause_after(bytes).min(MAX_SAVE_PAUSE))
            }
        };
        file.keep_written(next_write, stopped).await;
    }
}
