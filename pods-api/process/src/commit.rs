//! The commit that the program was built from. `main` passes it in, so that the library does not depend on
//! it.

use std::sync::OnceLock;

/// Stands for the commit of a build without git.
const UNKNOWN_COMMIT: &str = "unknown";

/// Set by `main` before other threads start.
static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit that the program reports. An empty one is unknown. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub fn commit() -> &'static str {
    COMMIT.get().copied().filter(|commit| !commit.is_empty()).unwrap_or(UNKNOWN_COMMIT)
}
