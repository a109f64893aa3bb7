//! Saves the served pods while the server runs. Runs on the thread `state`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{self, Receiver, Sender};
use tokio::sync::oneshot;

use super::file;
use crate::pod::{ArcCell, EventSink, NodeName, PodChange, PodStore, Revision, Snapshot};
use crate::util::durations::format_age;

/// How long the saver waits for further changes before it saves.
const DELAY: Duration = Duration::from_secs(1);

/// The average rate of writes to the disk. At this rate, the saver writes a few pods each second while they change, and
/// 500 large pods every 40 s.
const BYTES_PER_SECOND: u64 = 100 << 10;

/// How long the saver waits after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The last attempt to save.
#[derive(Debug, Clone)]
pub(crate) struct SaveReport {
    /// The state directory.
    pub directory: PathBuf,
    /// When the pods were last saved.
    pub saved_at: Option<Instant>,
    /// Why the last attempt failed.
    pub problem: Option<String>,
}

impl SaveReport {
    /// Describes the attempt in one line.
    pub(crate) fn summary(&self, now: Instant) -> String {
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
pub(crate) struct SaveTrigger(Sender<oneshot::Sender<()>>);

impl SaveTrigger {
    /// Waits until the pods are saved, or that has failed. Returns at once if another request waits for the thread.
    pub(crate) async fn save(&self) {
        let (request, done) = oneshot::channel();
        drop(self.0.try_send(request));
        let _ = done.await;
    }
}

/// Wakes the thread after a publication. The channel holds one message, which stands for all further ones.
#[derive(Debug)]
pub(crate) struct SaverWaker(Sender<()>);

impl SaverWaker {
    /// Returns the waker for the store, and the receiver for [`StateSaver::spawn`].
    pub(crate) fn new() -> (Self, Receiver<()>) {
        let (sender, publications) = channel::bounded(1);
        (Self(sender), publications)
    }
}

impl EventSink for SaverWaker {
    fn publish(&mut self, _: &Snapshot, _: &[Arc<PodChange>]) {
        let _ = self.0.try_send(());
    }
}

/// The running thread. Dropping this saves the last changes and waits for the end of the thread.
#[derive(Debug)]
pub(crate) struct StateSaver {
    /// Written by the thread, read by the admin listener.
    report: Arc<ArcCell<SaveReport>>,
    pub(crate) trigger: SaveTrigger,
    /// Dropped to stop the thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl StateSaver {
    /// Starts the thread. It saves nothing until `is_complete` says that the store has the pods of the API server.
    ///
    /// # Errors
    /// The thread cannot be started. A directory that cannot be written is no error: the report and the log name it.
    pub(crate) fn spawn(
        directory: PathBuf,
        node: NodeName,
        store: PodStore,
        publications: Receiver<()>,
        is_complete: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let report = SaveReport { directory: directory.clone(), saved_at: None, problem: None };
        let report = Arc::new(ArcCell::new(report));
        let mut saver = Saver { directory, node, store, saved_revision: None, report: Arc::clone(&report) };
        let (stop, stopped) = channel::bounded::<()>(0);
        let (trigger, requests) = channel::bounded(1);
        let thread = std::thread::Builder::new().name("state".to_owned()).spawn(move || {
            let mut next_save = Instant::now();
            let (mut is_stopping, mut has_store) = (false, true);
            while !is_stopping {
                let mut request = None;
                // The channel closes if the store's thread panics. The server stops soon then.
                let (publications, due) = if saver.is_saved() && has_store {
                    (publications.clone(), channel::never())
                } else {
                    (channel::never(), channel::at(next_save.max(Instant::now() + DELAY)))
                };
                channel::select! {
                    recv(stopped) -> _ => is_stopping = true,
                    recv(requests) -> received => request = received.ok(),
                    recv(publications) -> received => {
                        has_store = received.is_ok();
                        continue;
                    }
                    recv(due) -> _ => {}
                }
                if is_complete() && !saver.is_saved() {
                    next_save = Instant::now() + saver.save();
                }
                drop(request);
            }
        })?;
        Ok(Self { report, trigger: SaveTrigger(trigger), stop: Some(stop), thread: Some(thread) })
    }

    /// The last attempt to save.
    pub(crate) fn report(&self) -> Arc<ArcCell<SaveReport>> {
        Arc::clone(&self.report)
    }
}

impl Drop for StateSaver {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the state thread panicked");
        }
    }
}

struct Saver {
    directory: PathBuf,
    node: NodeName,
    store: PodStore,
    /// The revision of the pods in the file.
    saved_revision: Option<Revision>,
    report: Arc<ArcCell<SaveReport>>,
}

impl Saver {
    fn is_saved(&self) -> bool {
        self.saved_revision == Some(self.store.load().revision())
    }

    /// Saves the pods. Returns how long to wait before the next save.
    fn save(&mut self) -> Duration {
        let snapshot = self.store.load_full();
        let result = file::save(&self.directory, &self.node, snapshot.iter().map(|pod| pod.pod_bytes()));
        let mut report = (*self.report.load_full()).clone();
        let delay = match result {
            Ok(length) => {
                self.saved_revision = Some(snapshot.revision());
                report.saved_at = Some(Instant::now());
                if report.problem.take().is_some() {
                    tracing::info!(directory = %self.directory.display(), "saved the pods again");
                }
                Duration::from_secs(length / BYTES_PER_SECOND)
            }
            Err(error) => {
                let problem = error.to_string();
                if report.problem.as_ref() != Some(&problem) {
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
