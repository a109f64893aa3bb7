//! Reads the files of `--accounts-dir`. Each call blocks.
//!
//! In the volume of a ConfigMap, each file is a link through the link `..data`. For an update, the kubelet
//! writes a new directory, points `..data` at it, changes the other links, and removes the old directory. So
//! the files are read behind `..data`, and count only if that link is the same afterwards.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use pods_api_core::access::EntryFiles;

const VERSION_LINK: &str = "..data";

/// The endings of the copies that editors, `patch` and package managers leave beside a file.
const BACKUP_ENDINGS: [&str; 12] =
    ["~", "#", ".bak", ".orig", ".rej", ".save", ".swp", ".tmp", ".old", ".dpkg-old", ".rpmsave", ".rpmnew"];

/// The limit of a whole ConfigMap.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// How often a read starts again because the kubelet has replaced the files meanwhile.
const MAX_ATTEMPTS: usize = 5;

/// The files of the directory at one moment.
#[derive(Debug)]
pub(super) struct DirectoryContent {
    /// The target of [`VERSION_LINK`]. `None` for an ordinary directory.
    version: Option<PathBuf>,
    pub(super) files: EntryFiles,
}

impl DirectoryContent {
    /// Reads all files whose names do not begin with a dot. Leaves out directories and backups.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        for _ in 0..MAX_ATTEMPTS {
            let version = version_of(directory);
            let files = match &version {
                Some(version) => read_files(&directory.join(version)),
                None => read_files(directory),
            };
            if version_of(directory) == version {
                return Ok(Self { version, files: files? });
            }
        }
        Err(io::Error::other("its files are replaced faster than they can be read"))
    }

    /// Whether another read would certainly return the same. The kubelet changes no file in place.
    pub(super) fn is_current(&self, directory: &Path) -> bool {
        let is_complete = self.files.values().all(Result::is_ok);
        is_complete && self.version.is_some() && self.version == version_of(directory)
    }
}

fn version_of(directory: &Path) -> Option<PathBuf> {
    fs::read_link(directory.join(VERSION_LINK)).ok()
}

fn read_files(directory: &Path) -> io::Result<EntryFiles> {
    let mut files = EntryFiles::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || BACKUP_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            continue;
        }
        match read_file(&entry.path()) {
            Ok(None) => {}
            Ok(Some(content)) => {
                files.insert(name, Ok(content));
            }
            // These are no faults of the entry, so they must not cut off its agent.
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) =>
            {
                return Err(error);
            }
            Err(error) => {
                files.insert(name, Err(format!("cannot read the file: {error}")));
            }
        }
    }
    Ok(files)
}

/// Returns `None` for a directory.
fn read_file(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return Ok(None);
    }
    // Opening a pipe would wait for its writer.
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut content = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)?;
    if content.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it is larger than 1 MiB"));
    }
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// Points `..data` at a new directory with one file, and does not get to the other links.
    fn swap(volume: &Path, version: &str, file: &str) {
        fs::create_dir(volume.join(version)).unwrap();
        fs::write(volume.join(version).join(file), version).unwrap();
        symlink(version, volume.join("..data_tmp")).unwrap();
        fs::rename(volume.join("..data_tmp"), volume.join(VERSION_LINK)).unwrap();
    }

    #[test]
    fn volume_is_read_as_one_set_while_its_links_are_outdated() {
        let volume = tempfile::tempdir().unwrap();
        swap(volume.path(), "..1", "old");
        symlink("..data/old", volume.path().join("old")).unwrap();
        let first = DirectoryContent::read(volume.path()).unwrap();
        assert!(first.is_current(volume.path()));

        swap(volume.path(), "..2", "new");
        assert!(!first.is_current(volume.path()));
        let second = DirectoryContent::read(volume.path()).unwrap();
        assert_eq!(second.files, [("new".to_owned(), Ok(b"..2".to_vec()))].into());
    }

    #[test]
    fn file_that_cannot_be_read_harms_only_itself() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        for name in ["good", ".good.swp", "good~", "good.bak", "#good#"] {
            fs::write(path(name), "text").unwrap();
        }
        fs::create_dir(path("lost+found")).unwrap();
        symlink("missing", path("link")).unwrap();
        symlink("/dev/zero", path("device")).unwrap();
        File::create(path("large")).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();

        let content = DirectoryContent::read(directory.path()).unwrap();
        let files: Vec<_> = content.files.iter().map(|(name, content)| (&**name, content.is_ok())).collect();
        assert_eq!(files, [("device", false), ("good", true), ("large", false), ("link", false)]);
        assert!(!content.is_current(directory.path()), "files can change in place");
        assert!(DirectoryContent::read(&path("missing")).is_err());
    }
}
