//! Directories that are kept between runs. Each is either complete or missing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::debian::Release;
use crate::shell::{in_root, run};

/// Creates the directory `kept` with the files that `fill` writes. `fill` receives a scratch directory and a
/// directory for the files. The latter is renamed to `kept` when `fill` succeeds, so a failure leaves nothing
/// behind.
pub(crate) fn keep(kept: &Path, fill: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<()> {
    let parent = kept.parent().context("the directory has no parent")?;
    fs::create_dir_all(parent).with_context(|| format!("creating {}", parent.display()))?;
    let scratch = tempfile::tempdir_in(parent).context("creating a scratch directory")?;
    let files = scratch.path().join("files");
    fs::create_dir(&files).context("creating a directory for the files")?;
    fill(scratch.path(), &files)?;
    match fs::rename(&files, kept) {
        // Another run created it in the meantime.
        Err(_) if kept.is_dir() => Ok(()),
        renamed => renamed.with_context(|| format!("renaming {} to {}", files.display(), kept.display())),
    }
}

/// Whether [`keep_newest`] has looked for a newer version within a week.
pub(crate) fn is_recent(link: &Path) -> bool {
    let age = || link.symlink_metadata().ok()?.modified().ok()?.elapsed().ok();
    link.is_dir() && age().is_some_and(|age| age < Duration::from_hours(7 * 24))
}

/// Like [`keep`], for the current version of a Debian package. Returns the directory `LINK-VERSION`, to which
/// `link` leads.
pub(crate) fn keep_newest(
    link: &Path,
    [suite, architecture, package]: [&str; 3],
    fill: impl FnOnce(&Release<'_>, &Path, &Path) -> Result<()>,
) -> Result<PathBuf> {
    if !is_recent(link) {
        let lists = tempfile::tempdir()?;
        let release = Release::fetch(suite, architecture, lists.path())?;
        let kept = PathBuf::from(format!("{}-{}", link.display(), release.version(package)?));
        if !kept.is_dir() {
            keep(&kept, |scratch, files| fill(&release, scratch, files))?;
        }
        if !link.is_symlink() {
            // An older checkout keeps the files there.
            let _ = fs::remove_dir_all(link);
        }
        run(in_root("ln").arg("-sfnr").args([&kept, link]))?;
    }
    Ok(link.canonicalize()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_leaves_nothing_behind() {
        let parent = tempfile::tempdir().unwrap();
        let kept = parent.path().join("kept");
        let failed = keep(&kept, |_, files| {
            fs::write(files.join("one"), "1")?;
            anyhow::bail!("no second file")
        });
        assert_eq!(failed.unwrap_err().to_string(), "no second file");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);

        keep(&kept, |_, files| Ok(fs::write(files.join("one"), "1")?)).unwrap();
        // The directory exists already, as if another run had created it.
        keep(&kept, |_, files| Ok(fs::write(files.join("one"), "2")?)).unwrap();
        assert_eq!(fs::read(kept.join("one")).unwrap(), b"1");
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    }
}
