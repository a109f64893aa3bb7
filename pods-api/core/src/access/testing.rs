//! Gives tests entries without files.

use super::policy::Policy;

/// Gives a policy the entries of these files, each with its name and its text.
pub fn with_entries(policy: Policy, files: &[(&str, &str)]) -> Policy {
    policy.entries().replace_by_texts(files);
    policy.with_entry_directory(Some("/accounts".into()))
}
