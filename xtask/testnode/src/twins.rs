//! Finds the real agents that the tests run with and without pods-api, and kube-proxy.
//!
//! Their build takes minutes, so all checkouts share them in the user's cache.

use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::programs::cache_directory;

/// The Go module of the programs, relative to the root of a checkout.
pub const MODULE: &str = "pods-api/tests/clients/twins";

const SOURCES: [&str; 3] = ["go.mod", "k8sattributes/main.go", "sink/main.go"];

/// The directory with the programs of a checkout. Its name changes with their sources. `cargo xtask setup` creates it.
pub fn directory(checkout: &Path) -> PathBuf {
    // The build reports a missing file.
    let sources = SOURCES.map(|name| fs::read(checkout.join(MODULE).join(name)).unwrap_or_default());
    let digest = Sha256::digest(sources.concat());
    let name = digest.iter().take(8).fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    cache_directory().join("twins").join(name)
}
