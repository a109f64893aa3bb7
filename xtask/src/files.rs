//! The files of a package or of a virtual machine, in a temporary directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

use crate::package::{self, Platform};
use crate::shell::{in_root, root};

/// A directory that becomes the root directory. It is removed on drop.
pub(crate) struct FileTree(TempDir);

impl FileTree {
    pub(crate) fn new() -> Result<Self> {
        let directory = TempDir::new().context("creating a directory")?;
        // Other users must be able to read the root directory.
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
        Ok(Self(directory))
    }

    /// Where the file is now that will have this absolute path.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.path().join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Adds a file with these contents, and the directories above it.
    pub(crate) fn add(&self, path: impl AsRef<Path>, contents: &[u8], mode: u32) -> Result<()> {
        let path = self.path(path);
        let add = || {
            fs::create_dir_all(path.parent().unwrap_or(&path))?;
            fs::write(&path, contents)?;
            fs::set_permissions(&path, Permissions::from_mode(mode))
        };
        add().with_context(|| format!("writing {}", path.display()))
    }

    /// Adds a copy of a file of the work tree or, with an absolute path, of this machine.
    pub(crate) fn copy(&self, from: impl AsRef<Path>, to: impl AsRef<Path>, mode: u32) -> Result<()> {
        let from = root().join(from);
        self.add(to, &fs::read(&from).with_context(|| format!("reading {}", from.display()))?, mode)
    }

    /// Adds a program with its shared libraries.
    pub(crate) fn add_program(&self, from: &Path, to: impl AsRef<Path>) -> Result<()> {
        self.copy(from, to, 0o755)?;
        self.add_libraries(&Platform::Native, from)
    }

    /// Adds the shared libraries of a program.
    pub(crate) fn add_libraries(&self, platform: &Platform, program: &Path) -> Result<()> {
        for (library, source) in platform.libraries(program)? {
            if !self.path(&library).exists() {
                self.copy(source, library, 0o755)?;
            }
        }
        Ok(())
    }

    /// Adds a program that cargo has built, without its debug symbols, which would use the machine's memory.
    pub(crate) fn add_built_program(
        &self,
        platform: &Platform,
        from: &Path,
        to: impl AsRef<Path>,
    ) -> Result<()> {
        self.copy(package::strip(platform, from, None)?.path(), to, 0o755)?;
        self.add_libraries(platform, from)
    }

    /// Returns the archive of all files, see [`archive`].
    pub(crate) fn archive(&self) -> Result<Vec<u8>> {
        archive(self.0.path())
    }
}

/// Returns an archive of a directory that a Linux kernel unpacks as its first file system. Root owns the
/// files in it.
pub(crate) fn archive(directory: &Path) -> Result<Vec<u8>> {
    let script = "find . -xdev | /bin/busybox cpio -o -H newc -R 0:0";
    let output = in_root("sh").args(["-c", script]).current_dir(directory).output().context("starting sh")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "archiving {} failed: {error}", directory.display());
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn archive_has_the_files_with_their_directories_and_modes() {
        let files = FileTree::new().unwrap();
        files.add("/usr/lib/a", b"one", 0o600).unwrap();
        files.copy("LICENSE", "/usr/b", 0o644).unwrap();
        let archive = tempfile::NamedTempFile::new().unwrap();
        fs::write(archive.path(), files.archive().unwrap()).unwrap();
        let list =
            Command::new("/bin/busybox").args(["cpio", "-tv", "-F"]).arg(archive.path()).output().unwrap();
        let list = String::from_utf8(list.stdout).unwrap();
        let mut entries: Vec<_> =
            list.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).collect();
        entries.sort_by_key(|entry| entry[entry.len() - 1]);
        let entries: Vec<_> =
            entries.iter().map(|entry| [entry[0], entry[1], entry[entry.len() - 1]]).collect();
        let expected = [
            ["drwxr-xr-x", "0/0", "."],
            ["drwxr-xr-x", "0/0", "usr"],
            ["-rw-r--r--", "0/0", "usr/b"],
            ["drwxr-xr-x", "0/0", "usr/lib"],
            ["-rw-------", "0/0", "usr/lib/a"],
        ];
        assert_eq!(entries, expected);
    }
}
