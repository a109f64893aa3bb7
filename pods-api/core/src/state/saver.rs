//! Saves the served pods while the server runs. Runs on the thread `state`.
//!
//! The pods are in a [`JournaledFile`]. Until its journal is folded, the files still have each deleted pod, with
//! the secrets in its environment. So the saver also folds it when it is an hour old, and when the server stops.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{self, Receiver, Sender};
use pods_api_process::durations::format_age;
use pods_api_process::supervisor::spawn_thread;
use tokio::sync::oneshot;

use super::boot::BootRecord;
use super::file;
use super::journaled_file::{JournaledFile, JournaledSave};
use super::unsaved::UnsavedPods;
use crate::pod::{ArcCell, NodeName, Snapshot};

/// How long the saver waits for further changes before it saves.
const DELAY: Duration = Duration::from_secs(1);

/// The longest time for which the files keep a deleted pod, or an old state of a pod.
const MAX_JOURNAL_AGE: Duration = Duration::from_secs(3600);

/// How long the saver waits after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The last attempt to save.
#[derive(Debug, Clone)]
pub struct SaveReport {
    /// The state directory.
    pub directory: PathBuf,
    /// When the pods were last saved.
    pub saved_at: Option<Instant>,
    /// Why the last attempt failed.
    pub problem: Option<String>,
}

impl SaveReport {
    /// Describes the attempt in one line.
    pub fn summary(&self, now: Instant) -> String {
        let directory = self.directory.display();
        let saved = match self.saved_at {
            Some(saved_at) => format!("pods saved to {directory} {} ago", format_age(saved_at, now)),
            None if self.problem.is_some() => format!("no pods saved to {directory}"),
            None => format!("pods are saved to {directory} as soon as the API server has listed them"),
        };
        match &self.problem {
            Some(problem) => format!("{saved}; {problem}; make it writable, or set --state-dir"),
            None => saved,
        }
    }
}

/// Makes the thread save the pods at once. Each request is dropped when it is done.
#[derive(Debug, Clone)]
pub struct SaveTrigger(Sender<oneshot::Sender<()>>);

impl SaveTrigger {
    /// Waits until the pods are saved, or that has failed. Returns at once if another request waits for the
    /// thread.
    pub async fn save(&self) {
        let (request, done) = oneshot::channel();
        // If the queue is full, this drops the request, which completes `done`.
        let _ = self.0.try_send(request);
        let _ = done.await;
    }
}

/// The running thread. Dropping this saves the last changes and waits for the end of the thread.
#[derive(Debug)]
pub struct StateSaver {
    /// Written by the thread, read by the admin listener.
    report: Arc<ArcCell<SaveReport>>,
    pub trigger: SaveTrigger,
    /// Dropped to stop the thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl StateSaver {
    /// Starts the thread. It saves nothing until `is_complete` says that the store has the pods of the API
    /// server. `runtime_socket` returns the socket of the container runtime once that has had one of them.
    ///
    /// # Errors
    /// The thread cannot be started. A directory that cannot be written is no error: the report and the log
    /// name it.
    pub fn spawn(
        directory: PathBuf,
        node: NodeName,
        snapshots: Arc<ArcCell<Snapshot>>,
        unsaved: UnsavedPods,
        is_complete: impl Fn() -> bool + Send + 'static,
        runtime_socket: impl Fn() -> Option<PathBuf> + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = channel::bounded(0);
        let (trigger, requests) = channel::bounded(1);
        let inbox = SaverInbox { stopped, requests, publications: unsaved.publications.clone() };

        let mut saver = Saver::new(directory, node, snapshots, unsaved);
        let report = Arc::clone(&saver.report);
        let thread = spawn_thread("state", move || saver.run(inbox, is_complete, runtime_socket))?;
        Ok(Self { report, trigger: SaveTrigger(trigger), stop: Some(stop), thread: Some(thread) })
    }

    /// The last attempt to save.
    pub fn report(&self) -> Arc<ArcCell<SaveReport>> {
        Arc::clone(&self.report)
    }
}

impl Drop for StateSaver {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported a panic.
            let _ = thread.join();
        }
    }
}

/// The channels that wake the thread `state`.
struct SaverInbox {
    /// Closes when the [`StateSaver`] is dropped.
    stopped: Receiver<()>,
    /// The requests of the [`SaveTrigger`].
    requests: Receiver<oneshot::Sender<()>>,
    /// Has a message after the store has published a change.
    publications: Receiver<()>,
}

/// Why the thread saves now.
enum SaveReason {
    /// Changes have waited long enough, or the journal is too old.
    Due,
    /// A [`SaveTrigger`] waits until this is dropped.
    Request(oneshot::Sender<()>),
    /// The server stops.
    Stop,
}

struct Saver {
    directory: PathBuf,
    node: NodeName,
    snapshots: Arc<ArcCell<Snapshot>>,
    unsaved: UnsavedPods,
    boot: BootRecord,
    file: JournaledFile,
    /// When the journal must be folded. `None` while it has no entry.
    fold_at: Option<Instant>,
    report: Arc<ArcCell<SaveReport>>,
}

impl Saver {
    fn new(
        directory: PathBuf,
        node: NodeName,
        snapshots: Arc<ArcCell<Snapshot>>,
        unsaved: UnsavedPods,
    ) -> Self {
        let report = SaveReport { directory: directory.clone(), saved_at: None, problem: None };
        Self {
            directory,
            node,
            snapshots,
            unsaved,
            boot: BootRecord::current(),
            file: JournaledFile::new(file::FILE),
            fold_at: None,
            report: Arc::new(ArcCell::new(report)),
        }
    }

    /// Saves the pods whenever there is a reason, and a last time when the server stops. Skips each save for
    /// which `is_complete` returns `false`.
    fn run(
        &mut self,
        mut inbox: SaverInbox,
        is_complete: impl Fn() -> bool,
        runtime_socket: impl Fn() -> Option<PathBuf>,
    ) {
        let mut next_save = Instant::now() + DELAY;
        loop {
            let reason = self.wait(&mut inbox, next_save);

            let now = Instant::now();
            self.set_runtime_socket(runtime_socket());
            let has_changed_since_fold = self.fold_at.is_some() || !self.unsaved.is_empty();
            if matches!(reason, SaveReason::Stop) && has_changed_since_fold {
                self.unsaved.add_all();
            }
            let delay = if is_complete() { self.save(now) } else { DELAY };
            next_save = now + delay;

            match reason {
                SaveReason::Due => {}
                SaveReason::Request(request) => {
                    // This ends the wait of the trigger.
                    drop(request);
                }
                SaveReason::Stop => return,
            }
        }
    }

    /// Blocks until there is a reason to save. Unsaved pods are due at `next_save`. If there are none, the
    /// next change is due [`DELAY`] after it arrives.
    fn wait(&self, inbox: &mut SaverInbox, mut next_save: Instant) -> SaveReason {
        loop {
            let (changes, timer) = if self.unsaved.is_empty() {
                let fold_at = self.fold_at.map(|fold_at| fold_at.max(next_save));
                (inbox.publications.clone(), fold_at.map_or_else(channel::never, channel::at))
            } else {
                // Further changes must not postpone the save.
                (channel::never(), channel::at(next_save))
            };
            channel::select! {
                recv(inbox.stopped) -> _ => return SaveReason::Stop,
                recv(inbox.requests) -> received => match received {
                    Ok(request) => return SaveReason::Request(request),
                    Err(_) => return SaveReason::Due,
                },
                recv(timer) -> _ => return SaveReason::Due,
                recv(changes) -> received => {
                    // The channel closes if the store's thread panics. The server stops soon then.
                    if received.is_err() {
                        inbox.publications = channel::never();
                    }
                    next_save = Instant::now() + DELAY;
                }
            }
        }
    }

    fn set_runtime_socket(&mut self, socket: Option<PathBuf>) {
        if self.boot.runtime_socket != socket {
            self.boot.runtime_socket = socket;
            // The record is written together with all pods.
            self.unsaved.add_all();
        }
    }

    /// Appends to the journal if possible, or else folds it.
    fn write(&mut self, now: Instant) -> io::Result<()> {
        // The snapshot of a fold is loaded after this, so it has these changes.
        let changed = self.unsaved.take();
        let blocks = changed.as_ref().map(file::blocks_of);
        let saved = self.file.save(&self.directory, blocks.as_deref(), |output| {
            let snapshot = self.snapshots.load_full();
            file::write(output, &self.node, snapshot.iter().map(|pod| pod.pod_bytes()))
        })?;
        match saved {
            JournaledSave::Appended { .. } => {
                self.fold_at.get_or_insert(now + MAX_JOURNAL_AGE);
                Ok(())
            }
            JournaledSave::Folded(id) => {
                self.fold_at = None;
                self.boot.save(&self.directory, id)
            }
        }
    }

    /// Saves the pods. Returns how long to wait before the next save.
    fn save(&mut self, now: Instant) -> Duration {
        if self.fold_at.is_some_and(|fold_at| fold_at <= now) {
            self.unsaved.add_all();
        }
        if self.unsaved.is_empty() {
            return DELAY;
        }

        let mut report = (*self.report.load_full()).clone();
        let delay = match self.write(now) {
            Ok(()) => {
                report.saved_at = Some(Instant::now());
                let had_problem = report.problem.take().is_some();
                if had_problem {
                    tracing::info!(directory = %self.directory.display(), "saved the pods again");
                }
                DELAY
            }
            Err(error) => {
                self.unsaved.add_all();
                let problem = error.to_string();
                let is_new_problem = report.problem.as_ref() != Some(&problem);
                if is_new_problem {
                    tracing::warn!(directory = %self.directory.display(), %error, "cannot save the pods, so a restart without the API server would not have them; free space, make the directory writable, or set --state-dir");
                }
                report.problem = Some(problem);
                RETRY_DELAY
            }
        };
        self.report.store(Arc::new(report));
        delay
    }
}

#[cfg(test)]
mod tests;
