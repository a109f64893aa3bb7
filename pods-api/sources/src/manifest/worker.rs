//! The loop of the `manifest` thread: waits for events and deadlines, reads files, and publishes changes.

use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pods_api_core::pod::{ArcCell, Update};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;

use super::config::ManifestConfig;
use super::debounce::{Debouncer, FileChange, PendingFile};
use super::directory::{self, PathKind};
use super::files::Files;
use super::status::ManifestReport;
use super::watch::{ManifestEvent, PathWatch};

/// How often the thread checks a path that is missing or cannot be read. Usually an event of the parent
/// directory is faster.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// If the path is missing for less than this time, it was probably replaced, and the pods stay.
const PATH_ABSENCE: Duration = Duration::from_millis(100);

/// The state of the thread. The function `S` receives the updates.
pub(super) struct ManifestWorker<S> {
    config: Arc<ManifestConfig>,
    /// Creates an inotify instance. A test uses a function that fails.
    inotify: fn() -> Result<OwnedFd, Errno>,
    status: Arc<ArcCell<ManifestReport>>,
    report: ManifestReport,
    sink: S,
    files: Files,
    debouncer: Debouncer,
    watch: Option<PathWatch>,
    /// When to scan all files. If the path was replaced or could not be read, the thread opens it again
    /// first.
    next_scan: Instant,
    /// When the path was first found missing. `None` if it exists.
    missing_since: Option<Instant>,
    /// Whether the files may have changed since the last publication.
    is_dirty: bool,
}

/// What a batch of events requires, besides reading the files that they name.
#[derive(Default)]
struct FollowUp {
    /// The path has changed, or its events cannot be read.
    must_reopen: bool,
    /// Events were lost, or the debouncer has no room for them.
    must_scan: bool,
    /// The targets of symlinks have changed.
    must_read_links: bool,
}

impl<S: FnMut(Update)> ManifestWorker<S> {
    pub(super) fn new(
        config: ManifestConfig,
        status: Arc<ArcCell<ManifestReport>>,
        inotify: fn() -> Result<OwnedFd, Errno>,
        sink: S,
    ) -> Self {
        let config = Arc::new(config);
        Self {
            files: Files::new(Arc::clone(&config)),
            config,
            inotify,
            report: (*status.load_full()).clone(),
            status,
            sink,
            debouncer: Debouncer::default(),
            watch: None,
            next_scan: Instant::now(),
            missing_since: None,
            is_dirty: false,
        }
    }

    /// Runs until `stop`, an eventfd, is readable.
    pub(super) fn run(mut self, stop: &OwnedFd) {
        self.open(Instant::now());
        loop {
            self.publish(Instant::now());
            let must_end = self.wait(stop);
            if must_end {
                return;
            }
            let now = Instant::now();
            self.handle_events(now);
            self.handle_deadlines(now);
        }
    }

    /// Waits for an event or a deadline. Returns `true` if the thread must end, because `stop` is readable or
    /// poll(2) fails.
    fn wait(&self, stop: &OwnedFd) -> bool {
        let deadlines = [Some(self.next_scan), self.debouncer.next_due(), self.files.next_wait_end()];
        let timeout = deadlines.into_iter().flatten().min().map(|deadline| {
            let wait = deadline.saturating_duration_since(Instant::now());
            Timespec::try_from(wait).unwrap_or(Timespec { tv_sec: 1, tv_nsec: 0 })
        });

        let mut fds = vec![PollFd::new(stop, PollFlags::IN)];
        if let Some(watch) = &self.watch
            && let Ok(inotify) = &watch.inotify
        {
            fds.push(PollFd::new(inotify, PollFlags::IN));
        }

        match rustix::event::poll(&mut fds, timeout.as_ref()) {
            Ok(_) => !fds[0].revents().is_empty(),
            Err(Errno::INTR) => false,
            Err(error) => {
                tracing::error!(%error, "poll failed; restart pods-api to read manifests again");
                true
            }
        }
    }

    /// Passes the changed files to the debouncer. Opens the path again or scans it if that is not enough.
    fn handle_events(&mut self, now: Instant) {
        let mut follow_up = self.read_events(now);

        if follow_up.must_read_links {
            for name in self.files.symlinks() {
                let is_enqueued = self.debouncer.on_change(&name, FileChange::Replaced, now);
                if !is_enqueued {
                    follow_up.must_scan = true;
                }
            }
        }

        // Opening includes a scan.
        if follow_up.must_reopen {
            self.open(now);
        } else if follow_up.must_scan {
            self.scan(now);
        }
    }

    /// Reads the pending events, and passes those of manifests to the debouncer. Returns what else they
    /// require.
    fn read_events(&mut self, now: Instant) -> FollowUp {
        let mut follow_up = FollowUp::default();
        let Some(watch) = &self.watch else { return follow_up };

        let result = watch.read(|event| match event {
            ManifestEvent::File(name, change) => {
                // If the path is a file, it can have any name.
                let is_manifest = watch.kind == PathKind::File
                    || directory::is_manifest_name(&name, &self.config.extensions);
                if !is_manifest {
                    return;
                }
                let is_enqueued = self.debouncer.on_change(&name, change, now);
                if !is_enqueued {
                    follow_up.must_scan = true;
                }
            }
            ManifestEvent::Path => follow_up.must_reopen = true,
            ManifestEvent::Links => follow_up.must_read_links = true,
            ManifestEvent::Overflow => {
                self.report.overflows_total += 1;
                follow_up.must_scan = true;
            }
        });

        if let Err(error) = result {
            tracing::warn!(%error, "cannot read file events");
            follow_up.must_reopen = true;
        }
        follow_up
    }

    /// Reads the files whose edit is complete, scans the path if that is due, and notes the end of a wait.
    fn handle_deadlines(&mut self, now: Instant) {
        let due = self.debouncer.take_due(now);
        if !due.is_empty() {
            // The path may have been a file, and may be a directory now.
            let is_file_outdated =
                self.watch.as_ref().is_some_and(|watch| watch.kind == PathKind::File && !watch.is_current());
            if is_file_outdated {
                self.open(now);
                return;
            }
            self.refresh(due, now);
            self.is_dirty = true;
        }

        if self.next_scan <= now {
            if self.watch.as_ref().is_some_and(PathWatch::is_current) {
                self.scan(now);
            } else {
                self.open(now);
            }
        }

        // A file that has waited can now replace another one, which changes the published pods.
        if self.files.next_wait_end().is_some_and(|end| end <= now) {
            self.is_dirty = true;
        }
    }

    /// Reads the files that are due, and forgets those that were removed.
    ///
    /// The files are read one after the other. If a file is renamed in between, it can be missing under both
    /// names, although it was never removed. So a missing file keeps its pod until there is no other file to
    /// read.
    fn refresh(&mut self, due: Vec<(OsString, PendingFile)>, now: Instant) {
        let mut gone = Vec::new();
        for (name, file) in due {
            let exists = self.files.refresh(&name, now);
            if exists {
                continue;
            }
            if file.change == FileChange::Gone {
                gone.push((name, file));
            } else {
                self.enqueue_missing(&name, now);
            }
        }
        if gone.is_empty() {
            return;
        }

        let has_more_to_read =
            self.debouncer.has_complete() || self.watch.as_ref().is_some_and(PathWatch::has_unread);
        for (name, file) in gone {
            let has_waited_enough = now.duration_since(file.since) >= self.config.retention;
            if !has_more_to_read || has_waited_enough {
                self.files.forget(&name);
            } else {
                self.debouncer.postpone(name, &file, now);
            }
        }
    }

    /// Handles a missing file like an event of its removal, because it may have been renamed.
    fn enqueue_missing(&mut self, name: &OsStr, now: Instant) {
        let is_enqueued = self.debouncer.on_change(name, FileChange::Gone, now);
        if !is_enqueued {
            self.files.forget(name);
        }
    }

    /// Opens new watches and scans all files.
    fn open(&mut self, now: Instant) {
        self.debouncer.clear();
        let watch = match PathWatch::open(&self.config.path, (self.inotify)()) {
            Ok(watch) => self.watch.insert(watch),
            Err(error) => {
                self.handle_path_error(&format!("cannot be watched: {error}"), now);
                return;
            }
        };

        match watch.kind {
            kind @ (PathKind::Directory | PathKind::File) => {
                self.files.set_path_kind(kind);
                self.scan(now);
            }
            PathKind::Missing => self.handle_missing_path(now),
            PathKind::Other => self.handle_path_error("is neither a directory nor a regular file", now),
        }
    }

    /// Reads all files that have changed, updates the report, and plans the next scan. Does nothing unless
    /// the path was opened as a directory or a file.
    fn scan(&mut self, now: Instant) {
        let listed = match self.watch.as_ref().map(|watch| watch.kind) {
            Some(PathKind::Directory) => directory::candidates(&self.config.path, &self.config.extensions),
            Some(PathKind::File) => {
                Ok(self.config.path.file_name().map(OsString::from).into_iter().collect())
            }
            _ => return,
        };
        let names = match listed {
            Ok(names) => names,
            Err(error) => {
                // If the directory was removed, an event or the retry detects it.
                self.handle_path_error(&format!("cannot be listed: {error}"), now);
                return;
            }
        };

        let is_changing = |name: &OsStr| self.debouncer.is_pending(name, self.config.retention, now);
        let missing = self.files.rescan(&names, now, is_changing);
        for name in missing {
            self.enqueue_missing(&name, now);
        }

        self.report.rescans_total += 1;
        self.report.last_scan = Some(now);
        if self.report.path_problem.take().is_some() {
            tracing::info!(path = %self.config.path.display(), files = names.len(), "can read the manifests again");
        }
        self.report_polling();

        self.missing_since = None;
        self.next_scan = now + self.config.rescan;
        self.is_dirty = true;
    }

    /// Writes to the report whether the source polls because inotify fails. Logs when that begins.
    fn report_polling(&mut self) {
        let Some(PathWatch { inotify: Err(error), .. }) = &self.watch else {
            self.report.polling = None;
            return;
        };

        let limit = if *error == Errno::NOSPC { "watches" } else { "instances" };
        let polling = format!(
            "polling every {:?}, because inotify fails: {error}; to see changes at once, raise the sysctl \
             fs.inotify.max_user_{limit}",
            self.config.rescan
        );
        if self.report.polling.is_none() {
            tracing::info!(path = %self.config.path.display(), "{polling}");
        }
        self.report.polling = Some(polling);
    }

    /// Handles a missing path. Removes all pods after [`PATH_ABSENCE`].
    fn handle_missing_path(&mut self, now: Instant) {
        let since = *self.missing_since.get_or_insert(now);
        let absence = now.duration_since(since);
        let may_be_replaced = absence < PATH_ABSENCE && self.report.last_scan.is_some();
        if may_be_replaced {
            self.next_scan = since + PATH_ABSENCE;
            return;
        }

        self.next_scan = now + RETRY_INTERVAL;
        if self.config.must_exist {
            self.set_problem("does not exist");
        }
        self.files.clear();
        self.report.last_scan = Some(now);
        self.is_dirty = true;
    }

    /// Handles another error with the path. The published pods stay, and the thread retries later.
    fn handle_path_error(&mut self, problem: &str, now: Instant) {
        self.set_problem(problem);
        self.next_scan = now + RETRY_INTERVAL;
        self.publish_report();
    }

    fn set_problem(&mut self, problem: &str) {
        if self.report.path_problem.as_deref() != Some(problem) {
            tracing::warn!(path = %self.config.path.display(), "path of the manifests {problem}");
            self.report.path_problem = Some(problem.to_owned());
        }
    }

    fn publish(&mut self, now: Instant) {
        if !self.is_dirty {
            return;
        }
        self.is_dirty = false;
        if let Some(update) = self.files.take_changed(now) {
            (self.sink)(update);
        }
        self.publish_report();
    }

    fn publish_report(&mut self) {
        self.report.next_attempt = Some(self.next_scan);
        self.files.report(&mut self.report);
        self.status.store(Arc::new(self.report.clone()));
    }
}

#[cfg(test)]
mod tests;
