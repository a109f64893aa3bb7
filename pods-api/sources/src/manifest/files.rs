//! The manifest files and their pods. Used on the `manifest` thread.
//!
//! Only files whose content has changed are decoded, and only changes are published. The caller passes the
//! time, so that tests need not wait.

mod publish;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use imbl::OrdMap;
use pods_api_core::pod::{PodUid, SourcePod};
use pods_api_process::file_version::FileVersion;

use super::claims::Claims;
use super::config::ManifestConfig;
use super::decode::{DecodedManifest, decode};
use super::directory::{self, PathKind, ReadResult};
use super::identity::Origin;
use super::problem::Problem;
use super::status::{MAX_DESCRIBED, ManifestReport};

/// How long a new file waits before it can replace another file that defines the same pod. Many editors
/// create a backup copy while they write, and remove it afterwards.
const DUPLICATE_WAIT: Duration = Duration::from_millis(200);

/// The pod of a manifest.
#[derive(Debug)]
pub(super) struct LoadedPod {
    pub(super) pod: SourcePod,
    /// When the pod was first seen, for the annotation `config.seen`.
    seen: Arc<str>,
}

/// Pods by file. Clones share their content, so a report does not copy all pods after each change.
pub(super) type PublishedPods = OrdMap<Arc<OsStr>, Arc<LoadedPod>>;

/// A file that can be a manifest.
#[derive(Debug, Default)]
struct File {
    /// The version that was last read. `None` to read the file again at the next scan.
    version: Option<FileVersion>,
    /// The digest of the content that was last read. `None` if the file could not be read.
    digest: Option<u128>,
    /// The pod of the last valid content.
    pod: Option<Arc<LoadedPod>>,
}

/// Why the current content of a file is invalid.
#[derive(Debug)]
struct FileFailure {
    since: Instant,
    reason: String,
}

/// The files of the source.
#[derive(Debug)]
pub(super) struct Files {
    config: Arc<ManifestConfig>,
    /// The type of the configured path.
    ///
    /// If a manifest in a directory becomes invalid, its pod stays for [`ManifestConfig::retention`]. If the
    /// path is a single file, the pod stays until the file is removed.
    path_kind: PathKind,
    /// The files by name, sorted like the paths in the kubelet.
    files: BTreeMap<OsString, File>,
    /// Finds files that define the same pod.
    claims: Claims,
    /// New files that may not replace another file that defines the same pod before this time.
    waiting: HashMap<OsString, Instant>,
    /// The invalid files.
    failures: BTreeMap<OsString, FileFailure>,
    /// What the kubelet ignores or may refuse in valid files, each with the path and the line. Has no empty
    /// lists.
    notices: BTreeMap<OsString, Vec<String>>,
    /// When the published pods were first seen. A changed pod with the same UID keeps its time.
    seen: HashMap<PodUid, Arc<str>>,
    /// The published pods, by file. `None` before the first update.
    published: Option<PublishedPods>,
    /// Names that are not regular files. Each is logged only once.
    skipped: HashSet<OsString>,
    /// Files that are ignored because another file defines the same pod. Each is logged only once.
    duplicates: HashSet<Arc<OsStr>>,
    /// See [`ManifestReport::failures_total`].
    failures_total: u64,
    /// See [`ManifestReport::duplicates_total`].
    duplicates_total: u64,
}

impl Files {
    pub(super) fn new(config: Arc<ManifestConfig>) -> Self {
        Self {
            config,
            path_kind: PathKind::Directory,
            files: BTreeMap::new(),
            claims: Claims::default(),
            waiting: HashMap::new(),
            failures: BTreeMap::new(),
            notices: BTreeMap::new(),
            seen: HashMap::new(),
            published: None,
            skipped: HashSet::new(),
            duplicates: HashSet::new(),
            failures_total: 0,
            duplicates_total: 0,
        }
    }

    /// Sets the type of the path. Forgets all files if it has changed.
    pub(super) fn set_path_kind(&mut self, kind: PathKind) {
        if self.path_kind != kind {
            self.path_kind = kind;
            self.clear();
        }
    }

    /// Forgets all files, for example because the path is missing.
    pub(super) fn clear(&mut self) {
        for name in self.files.keys().cloned().collect::<Vec<_>>() {
            self.forget(&name);
        }
    }

    /// Forgets a file and its pod.
    pub(super) fn forget(&mut self, name: &OsStr) {
        self.set_pod(name, None, None);
        self.failures.remove(name);
        self.notices.remove(name);
        self.files.remove(name);
    }

    /// Sets or removes the pod of a file. The file does not replace others before `waits_until`.
    fn set_pod(&mut self, name: &OsStr, pod: Option<Arc<LoadedPod>>, waits_until: Option<Instant>) {
        let file = self.files.entry(name.to_owned()).or_default();
        if let Some(before) = file.pod.take() {
            self.claims.remove(name, &before.pod);
        }
        self.waiting.remove(name);
        if let Some(loaded) = &pod {
            self.claims.insert(name, &loaded.pod, waits_until.is_none());
            if let Some(until) = waits_until {
                self.waiting.insert(name.to_owned(), until);
            }
        }
        file.pod = pod;
    }

    /// Reads the files that have changed. `names` are all files that exist. Ignores a file while it is
    /// changing: then `is_changing` returns `true`. Returns the known files that are missing, whose pods
    /// stay.
    pub(super) fn rescan(
        &mut self,
        names: &[OsString],
        now: Instant,
        is_changing: impl Fn(&OsStr) -> bool,
    ) -> Vec<OsString> {
        let listed: HashSet<&OsStr> = names.iter().map(OsString::as_os_str).collect();
        let is_absent = |name: &&OsString| !listed.contains(name.as_os_str()) && !is_changing(name);
        let mut missing: Vec<_> = self.files.keys().filter(is_absent).cloned().collect();
        self.skipped.retain(|name| listed.contains(name.as_os_str()));

        for name in names {
            if is_changing(name) {
                continue;
            }
            // A file can disappear after it was listed.
            let exists = self.read(name, now);
            if !exists && self.files.contains_key(name) {
                missing.push(name.clone());
            }
        }

        self.remove_expired_pods(now);
        missing
    }

    /// Reads a file after an event. Returns `false` and changes nothing if the file is missing.
    pub(super) fn refresh(&mut self, name: &OsStr, now: Instant) -> bool {
        // Some filesystems have timestamps in whole seconds, so the version may not show the change.
        if let Some(file) = self.files.get_mut(name) {
            file.version = None;
        }
        self.read(name, now)
    }

    /// Removes the pods of files in a directory that have been invalid for longer than the retention.
    fn remove_expired_pods(&mut self, now: Instant) {
        if self.path_kind == PathKind::File {
            return;
        }

        let is_expired = |failure: &FileFailure| now.duration_since(failure.since) >= self.config.retention;
        let expired: Vec<_> = self
            .failures
            .iter()
            .filter(|(name, failure)| is_expired(failure) && self.pod_of(name).is_some())
            .map(|(name, _)| name.clone())
            .collect();
        for name in expired {
            self.set_pod(&name, None, None);
            let path = self.path_of(&name);
            tracing::warn!(path = %path.display(), "manifest is still invalid; removing its pod");
        }
    }

    /// Reads a file and updates its pod, unless the version of the file has not changed. Returns `false` if
    /// the file is missing.
    fn read(&mut self, name: &OsStr, now: Instant) -> bool {
        let path = self.path_of(name);
        let known_version = self.files.get(name).and_then(|file| file.version);
        match directory::read(&path, known_version) {
            ReadResult::Unchanged => {}
            ReadResult::Missing => return false,
            ReadResult::NotAFile => {
                self.forget(name);
                if self.skipped.insert(name.to_owned()) {
                    tracing::info!(path = %path.display(), "skipped a path that is not a regular file");
                }
            }
            ReadResult::Failed(reason) => {
                let file = self.files.entry(name.to_owned()).or_default();
                file.version = None;
                file.digest = None;
                self.fail(name, format!("{}: {reason}", path.display()), now);
            }
            ReadResult::Content { bytes, digest, version } => {
                let file = self.files.entry(name.to_owned()).or_default();
                file.version = version;
                if file.digest != Some(digest) {
                    file.digest = Some(digest);
                    self.notices.remove(name);
                    self.load(name, &path, &bytes, now);
                }
            }
        }
        true
    }

    /// Decodes the new content of a file, and updates its pod and its notices. If the content is invalid,
    /// records the failure instead.
    fn load(&mut self, name: &OsStr, path: &Path, bytes: &[u8], now: Instant) {
        let origin = Origin { node_name: &self.config.node_name, path };
        // The annotation `config.seen` has the time at which a pod with this UID was first seen. Only the
        // decoder knows the UID.
        let mut first_seen = Arc::from("");
        let result = decode(bytes, origin, |uid| {
            first_seen = self.seen.get(uid).cloned().unwrap_or_else(now_text);
            first_seen.to_string()
        });
        let DecodedManifest { pod, notices } = match result {
            Ok(decoded) => decoded,
            Err(problems) => {
                self.fail(name, problems.describe(path), now);
                return;
            }
        };

        if self.failures.remove(name).is_some() {
            tracing::info!(path = %path.display(), "manifest is valid again");
        }
        self.add_notices(name, path, &notices);
        tracing::debug!(path = %path.display(), uid = %pod.uid, name = %pod.name, "manifest loaded");

        self.update_pod(name, LoadedPod { pod, seen: first_seen }, now);
    }

    /// Logs the notices of a file, and keeps them for the report.
    fn add_notices(&mut self, name: &OsStr, path: &Path, notices: &[Problem]) {
        for notice in notices {
            self.notices.entry(name.to_owned()).or_default().push(format!("{}:{notice}", path.display()));
            let Problem { line, field, reason } = notice;
            tracing::warn!(path = %path.display(), line, "problem in a manifest: {field}: {reason}");
        }
    }

    /// Sets the pod of a file, unless it is unchanged. After the first update, a file that had no pod waits
    /// for [`DUPLICATE_WAIT`] if another file defines the same pod.
    fn update_pod(&mut self, name: &OsStr, loaded: LoadedPod, now: Instant) {
        let before = self.pod_of(name);
        // Keep the same `Arc`, so that the pod does not count as changed.
        if before.is_some_and(|before| before.pod == loaded.pod) {
            return;
        }

        let is_new_duplicate =
            before.is_none() && self.published.is_some() && self.claims.has_other(name, &loaded.pod);
        let waits_until =
            if is_new_duplicate { Some(now + DUPLICATE_WAIT) } else { self.waiting.get(name).copied() };
        self.set_pod(name, Some(Arc::new(loaded)), waits_until);
    }

    /// Records that a file is invalid. The last valid pod of the file stays. Logs each reason only once.
    /// `reason` contains the path.
    fn fail(&mut self, name: &OsStr, reason: String, now: Instant) {
        let known = self.failures.get(name);
        let since = known.map_or(now, |failure| failure.since);
        if known.is_none_or(|failure| failure.reason != reason) {
            self.failures_total += 1;
            tracing::warn!("invalid manifest, {}: {reason}", self.effect_of_failure(name));
        }
        self.failures.insert(name.to_owned(), FileFailure { since, reason });
    }

    /// Says what happens to the pod of an invalid file.
    fn effect_of_failure(&self, name: &OsStr) -> String {
        match self.pod_of(name) {
            None => "the file creates no pod".to_owned(),
            Some(_) if self.path_kind == PathKind::File => "its last valid version stays".to_owned(),
            // The kubelet stops the pod when it next reads the whole directory.
            Some(_) => {
                let limit = self.config.retention.saturating_add(self.config.rescan);
                format!("its pod will be removed within {} s", limit.as_secs())
            }
        }
    }

    fn pod_of(&self, name: &OsStr) -> Option<&Arc<LoadedPod>> {
        self.files.get(name)?.pod.as_ref()
    }

    fn path_of(&self, name: &OsStr) -> PathBuf {
        if self.path_kind == PathKind::File { self.config.path.clone() } else { self.config.path.join(name) }
    }

    /// Returns the names of the symlinks.
    pub(super) fn symlinks(&self) -> Vec<OsString> {
        let is_symlink = |name: &&OsString| {
            let path = self.path_of(name);
            std::fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_symlink())
        };
        self.files.keys().filter(is_symlink).cloned().collect()
    }

    /// Writes the state of the files to the report.
    pub(super) fn report(&self, report: &mut ManifestReport) {
        report.problems.clear();
        report.files = self.files.len();
        report.pods = self.published.clone().unwrap_or_default();
        report.duplicates = self.duplicates.len();
        report.failing = self.failures.len();
        report.failures_total = self.failures_total;
        report.duplicates_total = self.duplicates_total;

        for (name, failure) in self.failures.iter().take(MAX_DESCRIBED) {
            report.problems.push(format!("{}; {}", failure.reason, self.effect_of_failure(name)));
        }
        let notices = self.notices.values().flatten();
        report.problems.extend(notices.take(MAX_DESCRIBED).cloned());
        let mut duplicates: Vec<_> = self.duplicates.iter().take(MAX_DESCRIBED).collect();
        duplicates.sort();
        for name in duplicates {
            if let Some(problem) = self.describe_duplicate(name) {
                report.problems.push(problem);
            }
        }
    }

    /// Says which other file defines the pod of an ignored file. `None` if the file is no longer ignored.
    fn describe_duplicate(&self, name: &OsStr) -> Option<String> {
        let pod = &self.pod_of(name)?.pod;
        let winner = self.claims.winner_over(name, pod)?;
        Some(format!(
            "{}: ignored, because {} defines the same pod, {}",
            self.path_of(name).display(),
            self.path_of(winner).display(),
            pod.name
        ))
    }
}

/// Returns the current time for the annotation `config.seen`, in RFC 3339 with nanoseconds. The kubelet uses
/// the local time zone. This uses UTC, because the node may have no time zone database.
fn now_text() -> Arc<str> {
    jiff::Timestamp::now().to_string().into()
}

#[cfg(test)]
mod tests;
