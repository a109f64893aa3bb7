//! The boot in which the pods were saved, and the container runtime that had them.
//!
//! The file has four lines: the format, the pods' [`SavedFileId`], the kernel's boot ID, and the runtime's socket.
//! The last two are empty if they are not known. It counts only for the file of pods that it names: after a
//! rollback, a version that does not know this file saves the pods of later boots, and leaves it as it is.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::directory::{load_file, replace_file};
use super::journal::SavedFileId;

const FORMAT: &str = "pods-api boot 1";
const FILE: &str = "pods.boot";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Where the containers of the saved pods ran.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BootRecord {
    id: Option<String>,
    /// The socket of the runtime that had one of the pods.
    pub runtime_socket: Option<PathBuf>,
}

impl BootRecord {
    /// Describes the current boot, without a runtime.
    pub(crate) fn current() -> Self {
        Self { id: boot_id(), runtime_socket: None }
    }

    /// Whether the two are known to describe different boots.
    pub(crate) fn is_other_boot(&self, other: &Self) -> bool {
        self.id.is_some() && other.id.is_some() && self.id != other.id
    }

    /// Reads the record of the file `pods`. It is empty if that file has none.
    pub(super) fn load(directory: &Path, pods: SavedFileId) -> Self {
        let loaded = load_file(directory, FILE, |bytes| Self::parse(&bytes, pods).ok_or("it is damaged"));
        loaded.unwrap_or_default()
    }

    /// Returns `None` if the file is damaged, and an empty record if it names another file than `pods`.
    fn parse(bytes: &[u8], pods: SavedFileId) -> Option<Self> {
        let lines: Vec<_> = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.splitn(4, '\n').collect();
        let [FORMAT, of_pods, id, socket] = lines[..] else { return None };
        if of_pods != line_of(pods) {
            return Some(Self::default());
        }
        Some(Self { id: non_empty(id), runtime_socket: non_empty(socket) })
    }

    pub(super) fn save(&self, directory: &Path, pods: SavedFileId) -> io::Result<()> {
        let id = self.id.as_deref().unwrap_or_default();
        let socket = self.runtime_socket.as_deref().and_then(Path::to_str).unwrap_or_default();
        replace_file(directory, FILE, |file| writeln!(file, "{FORMAT}\n{}\n{id}\n{socket}", line_of(pods)))
    }
}

/// The kernel's ID of this boot.
pub fn boot_id() -> Option<String> {
    non_empty(std::fs::read_to_string(BOOT_ID).unwrap_or_default().trim())
}

fn line_of(pods: SavedFileId) -> String {
    format!("{} {:08x}", pods.length, pods.checksum)
}

fn non_empty<'a, T: From<&'a str>>(line: &'a str) -> Option<T> {
    (!line.is_empty()).then(|| line.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_counts_only_for_its_file_of_pods() {
        let (directory, pods) = (tempfile::tempdir().unwrap(), SavedFileId { length: 7, checksum: 1 });
        let has_rebooted =
            |pods| BootRecord::load(directory.path(), pods).is_other_boot(&BootRecord::current());
        assert!(!has_rebooted(pods), "the state of a version without the file");
        BootRecord::current().save(directory.path(), pods).unwrap();
        assert!(!has_rebooted(pods));

        let earlier = BootRecord { id: Some("earlier".into()), runtime_socket: Some("/run/cri.sock".into()) };
        earlier.save(directory.path(), pods).unwrap();
        assert_eq!(BootRecord::load(directory.path(), pods), earlier);
        assert!(has_rebooted(pods));
        assert!(!has_rebooted(SavedFileId { checksum: 2, ..pods }), "an older version has saved pods since");
        std::fs::write(directory.path().join(FILE), FORMAT).unwrap();
        assert!(!has_rebooted(pods), "the file is cut off");
    }
}
