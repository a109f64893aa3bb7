//! Gives tests a policy without flags, and entries without files.

use super::policy::Policy;
use super::rule::{Rule, Subject};

impl Policy {
    /// Creates a policy that allows everything for the users 0 and `uid`, wherever they run.
    pub fn for_root_and(uid: u32) -> Self {
        let mut users = vec![0, uid];
        users.dedup();
        Self::new(users.into_iter().map(Subject::Uid).map(Rule::without_options).collect())
    }
}

/// Gives a policy the entries of these files, each with its name and its text.
pub fn with_entries(policy: Policy, files: &[(&str, &str)]) -> Policy {
    policy.entries().replace_by_texts(files);
    policy.with_entry_directory(Some("/accounts".into()))
}
