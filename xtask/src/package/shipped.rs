//! Finds the files of a release, so that its tests and `cargo xtask publish` use the same bytes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use super::{SUMS, VERSION};
use crate::shell::{in_root, read_output};

/// The files that a directory's `SHA256SUMS` names.
pub(crate) struct ReleaseFiles {
    pub(crate) directory: PathBuf,
    sums: String,
}

impl ReleaseFiles {
    /// Fails if a file has changed. A user need not download all of them.
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let sums = fs::read_to_string(directory.join(SUMS)).with_context(|| {
            format!(
                "{} has no release; run `cargo xtask release --only files --arch amd64,arm64`",
                directory.display()
            )
        })?;
        read_output(in_root("sha256sum").args(["--check", "--ignore-missing", SUMS]).current_dir(directory))
            .context("a file of the release has changed; download or build it again")?;
        Ok(Self { directory: directory.canonicalize()?, sums })
    }

    /// The file of this version whose name has this ending.
    pub(crate) fn find(&self, ending: &str) -> Result<PathBuf> {
        let name = self.sums.split_whitespace().find(|name| name.contains(VERSION) && name.ends_with(ending));
        let path = name.map(|name| self.directory.join(name)).filter(|path| path.is_file());
        path.with_context(|| format!("{} has no file *{ending} of {VERSION}", self.directory.display()))
    }
}
