//! The status of the manifest source, for `/readyz`, metrics and tests.

use std::path::PathBuf;
use std::time::Instant;

use pods_api_core::pod::PodStore;
use pods_api_process::durations::{describe_next_attempt, format_age};

use super::files::PublishedPods;

/// A report describes at most this number of invalid files, and as many ignored ones. It only counts further
/// ones.
pub(super) const MAX_DESCRIBED: usize = 32;

/// The state of the source at one moment.
#[derive(Debug, Clone, Default)]
pub struct ManifestReport {
    /// The path of the manifests.
    pub path: PathBuf,
    /// Whether the server has looked for the path at its start, because the user has named none.
    pub is_path_found: bool,
    /// Whether the kubelet's configuration names no path.
    pub is_path_guessed: bool,
    /// When the source last scanned all files.
    pub last_scan: Option<Instant>,
    /// Why the path cannot be read. The text continues "the path of the manifests".
    pub path_problem: Option<String>,
    /// Why the source polls instead of watching the path, and what that costs.
    pub polling: Option<String>,
    /// When the source next tries to read all files.
    pub next_attempt: Option<Instant>,
    /// The number of files that can be manifests.
    pub files: usize,
    /// The published pods.
    pub(super) pods: PublishedPods,
    /// The number of files that cannot be read or decoded.
    pub failing: usize,
    /// The number of files that are ignored because another file defines the same pod.
    pub duplicates: usize,
    /// One line for each failing or ignored file, and for what the kubelet ignores or may refuse in valid
    /// ones. Omits some if there are many.
    pub problems: Vec<String>,
    /// How often a manifest could not be read or decoded. Counts a manifest again only if the reason changes.
    pub failures_total: u64,
    /// How often a file was ignored because another file defines the same pod.
    pub duplicates_total: u64,
    /// The number of full scans.
    pub rescans_total: u64,
    /// How often the kernel's event queue overflowed. Each time, the source scanned all files.
    pub overflows_total: u64,
}

impl ManifestReport {
    /// Names the pods that have a valid manifest and that the kubelet has not started, so that the snapshot
    /// does not have them.
    pub fn refused_pods(&self, store: &PodStore) -> Vec<String> {
        if store.stats().is_manifest_path_unused() {
            return Vec::new();
        }
        let served = store.load();
        let pods = self.pods.values().map(|loaded| &loaded.pod);
        let refused = pods.filter(|pod| served.by_name(&pod.namespace, &pod.name).next().is_none());
        refused.map(|pod| format!("{}/{}", pod.namespace, pod.name)).collect()
    }

    /// Returns one line about the source, and one for each of `problems`.
    pub fn summary(&self, now: Instant) -> String {
        let mut text = match self.last_scan {
            Some(scan) => {
                let pods = counted(self.pods.len(), "static pod");
                let files = counted(self.files, "file");
                format!("{pods} in {files}, last complete scan {} ago", format_age(scan, now))
            }
            None => "not scanned yet".to_owned(),
        };
        text = format!("{}: {text}", self.path.display());

        if let Some(problem) = &self.path_problem {
            let next_attempt = describe_next_attempt(self.next_attempt, now);
            text = format!("{text}; the path of the manifests {problem}, {next_attempt}");
        }
        for problem in self.polling.iter().chain(&self.problems) {
            text = format!("{text}\n    {problem}");
        }
        text
    }
}

fn counted(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
