//! The file `ruled-callers`, in which the server saves the subjects of its access rules for the standby.
//!
//! The standby and the server are not replaced at the same moment, so either can have the newer rules. The
//! standby refuses the requests that a rule decides, so it is safe with the rules of both. The file is a JSON
//! list with the first part of each rule, such as `namespace=shop`. An entry counts as a rule for its service
//! account.
//!
//! A standby of 0.13.0 serves nobody if the file has a subject that it does not know. So each subject for root
//! is saved as `uid=0`. Among the callers of a standby, each matches only the root token.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use pods_api_core::access::{Entries, Policy, Rule, Subject};
use pods_api_core::state::BackgroundFile;
use pods_api_kubernetes::network::update_file;

use crate::config::Config;

const FILE: &str = "ruled-callers";

/// The server's end of the file.
#[derive(Clone)]
pub(super) struct SavedRules {
    directory: PathBuf,
    /// Whether a write has ever failed. Writes do not overlap, and no other memory depends on it.
    has_failed: Arc<AtomicBool>,
}

impl SavedRules {
    /// Returns `None` if there can be no standby.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let directory = config.kubernetes_tls.as_ref()?.state_directory.clone();
        Some(Self { directory, has_failed: Arc::default() })
    }

    /// Returns a call that saves the rules of `policy` and the accounts of `entries`, and blocks meanwhile.
    pub(super) fn saver(&self, policy: &Policy, entries: &Entries) -> impl FnOnce() + Send + use<> {
        let mut subjects = subjects(policy);
        subjects
            .extend(entries.accounts().map(|account| Subject::ServiceAccount(account.clone()).to_string()));
        let this = self.clone();
        move || this.write(&subjects)
    }

    fn write(&self, subjects: &[String]) {
        let text = serde_json::json!(subjects).to_string();
        if let Err(error) = update_file(&self.directory, FILE, &text, 0o600) {
            tracing::warn!(%error, "cannot save the access rules, so a standby serves nobody; free space");
            // With the old rules, it could give a caller too much. An empty file needs no space.
            let _ = File::create(self.directory.join(FILE));
            self.has_failed.store(true, Ordering::Relaxed);
        }
        // This is repeated until it succeeds. It also replaces older rules that still wait for their retry.
        if self.has_failed.load(Ordering::Relaxed) {
            BackgroundFile::new(&self.directory, FILE).save(&subjects);
        }
    }
}

/// Whether a server has saved its rules.
pub(super) fn exist(directory: &Path) -> bool {
    directory.join(FILE).exists()
}

/// Returns the saved rules, followed by those of `own`.
pub(super) fn load(directory: &Path, own: &Policy) -> Result<Policy, String> {
    let path = directory.join(FILE);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(own.clone()),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
    };
    let Some(saved) = parse(&text) else {
        return Err(format!(
            "{} is damaged or from a later version; restart the server, or upgrade the standby",
            path.display()
        ));
    };
    Ok(own.after_rules(&saved))
}

/// Returns `None` unless the text is a list in which every entry is a valid subject.
fn parse(text: &[u8]) -> Option<Vec<Rule>> {
    let subjects: Vec<String> = serde_json::from_slice(text).ok()?;
    subjects.iter().map(|subject| subject.parse().ok().map(Rule::without_options)).collect()
}

pub(super) fn subjects(policy: &Policy) -> Vec<String> {
    let saved = |rule: &Rule| if rule.subject.is_root() { Subject::Uid(0) } else { rule.subject.clone() };
    let mut subjects: Vec<_> = policy.rules().iter().map(|rule| saved(rule).to_string()).collect();
    subjects.dedup();
    subjects
}
