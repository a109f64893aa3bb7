//! Asks git for the commit of a checkout.

use std::path::Path;
use std::process::Command;

/// The state of a clone or a worktree.
#[derive(Debug, Default)]
pub(crate) struct Checkout {
    /// Twelve digits, and `-dirty` if tracked files differ from the commit.
    pub(crate) commit: String,
    /// Paths of files. When the commit changes, at least one of them changes or disappears.
    pub(crate) files: Vec<String>,
}

impl Checkout {
    /// Returns `None` if git is not installed, or `root` is not the top of a checkout.
    pub(crate) fn read(root: &Path) -> Option<Self> {
        // An archive of the sources can be unpacked inside of another repository.
        if !root.join(".git").exists() {
            return None;
        }
        let mut commit = git(root, &["rev-parse", "--short=12", "HEAD"])?;
        if !git(root, &["status", "--porcelain", "--untracked-files=no"])?.is_empty() {
            commit += "-dirty";
        }
        // A branch has no file after `git gc`, or in a repository with reftables.
        let branch = git(root, &["symbolic-ref", "HEAD"]);
        let files = ["HEAD", "logs/HEAD", "reftable/tables.list"]
            .into_iter()
            .chain(branch.as_deref())
            .filter_map(|name| Some(root.join(git(root, &["rev-parse", "--git-path", name])?)))
            .filter(|path| path.is_file())
            .filter_map(|path| path.into_os_string().into_string().ok());
        Some(Self { commit, files: files.collect() })
    }
}

/// Runs git, and returns its output if it succeeds.
pub(crate) fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // In a hook of git, these can name another repository.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let output = git.current_dir(root).arg("--no-optional-locks").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}
