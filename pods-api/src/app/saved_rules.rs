//! The file `ruled-callers`, in which the server saves the subjects of its access rules for the standby.
//!
//! The standby and the server are not replaced at the same moment, so either can have the newer rules. The
//! standby refuses the requests that a rule decides, so it is safe with the rules of both. The file is a JSON
//! list with the first part of each rule, such as `namespace=shop`.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::access::{Policy, Rule};
use crate::api::kubernetes::network::update_file;
use crate::config::Config;
use crate::state::BackgroundFile;

const FILE: &str = "ruled-callers";

pub(super) fn save(config: &Config) {
    let Some(directory) = config.kubernetes_tls.as_ref().map(|tls| &tls.state_directory) else { return };
    if let Err(error) = write(directory, &config.policy) {
        tracing::warn!(%error, "cannot save the access rules, so a standby serves nobody; free space");
        // With the old rules, it could give a caller too much. An empty file needs no space.
        let _ = File::create(directory.join(FILE));
        // This is repeated until it succeeds.
        BackgroundFile::new(directory, FILE).save(&subjects(&config.policy));
    }
}

fn write(directory: &Path, policy: &Policy) -> io::Result<()> {
    let text = serde_json::json!(subjects(policy)).to_string();
    update_file(directory, FILE, &text, 0o600)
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
    Ok(Policy::new([&saved, own.rules()].concat()))
}

/// Returns `None` unless the text is a list in which every entry is a valid rule.
fn parse(text: &[u8]) -> Option<Vec<Rule>> {
    let subjects: Vec<String> = serde_json::from_slice(text).ok()?;
    subjects.iter().map(|subject| subject.parse().ok()).collect()
}

pub(super) fn subjects(policy: &Policy) -> Vec<String> {
    policy.rules().iter().map(|rule| rule.subject.to_string()).collect()
}
