//! A file of the state directory that changes by a [journal](super::journal). Runs on threads that may block.
//!
//! A save appends what has changed to the journal. To *fold* the journal is to write everything to a new file,
//! and to remove the journal. That happens when the journal would be larger than the file, so on average each
//! change is written twice.
//!
//! The owner decides the format of the file and of the blocks. Both go to the disk while they are encoded, so
//! a save needs no copy of what it writes.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use pods_api_process::file_version::FileVersion;

use super::directory::replace_file;
use super::journal::{JournalBlock, JournalWriter, SavedFileId};

/// How much of a file is read or written at once. The checksum is faster with large pieces.
pub(crate) const PIECE_BYTES: usize = 64 << 10;

/// Writes one file and its journal.
#[derive(Debug)]
pub(crate) struct JournaledFile {
    name: &'static str,
    /// The journal, and the file that it continues. `None` before the first save, and after a failure.
    open: Option<(JournalWriter, FileVersion)>,
}

/// What a save has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JournaledSave {
    Appended { bytes: u64 },
    Folded(SavedFileId),
}

/// Takes the new content of a file.
pub(crate) struct FileOutput<'a>(BufWriter<IdentifiedFile<&'a mut BufWriter<File>>>);

/// Computes the ID of a file while it is read or written.
pub(crate) struct IdentifiedFile<F> {
    file: F,
    pub(crate) id: SavedFileId,
}

impl JournaledFile {
    pub(crate) fn new(name: &'static str) -> Self {
        Self { name, open: None }
    }

    /// Saves the changes since the last save as one entry of the journal. Lets `write_all` write a new file
    /// instead if `changes` is `None`, or if the journal cannot take them.
    pub(crate) fn save(
        &mut self,
        directory: &Path,
        changes: Option<&[impl JournalBlock]>,
        write_all: impl FnOnce(&mut FileOutput<'_>) -> io::Result<()>,
    ) -> io::Result<JournaledSave> {
        if let Some(blocks) = changes {
            match self.append(directory, blocks) {
                Ok(bytes) => return Ok(JournaledSave::Appended { bytes }),
                Err(reason) => tracing::debug!(name = self.name, %reason, "folding the journal"),
            }
        }

        self.open = None;
        let id = replace_identified(directory, self.name, write_all)?;
        let journal = JournalWriter::new(directory, self.name, id)?;
        // If someone has removed the file already, the next save writes it again.
        self.open = FileVersion::of(&directory.join(self.name)).ok().map(|version| (journal, version));
        Ok(JournaledSave::Folded(id))
    }

    fn append(&mut self, directory: &Path, blocks: &[impl JournalBlock]) -> io::Result<u64> {
        let Some((journal, version)) = &mut self.open else {
            return Err(io::Error::other("the file lacks earlier changes"));
        };
        if blocks.is_empty() {
            return Ok(0);
        }
        if FileVersion::of(&directory.join(self.name))? != *version {
            return Err(io::Error::other("another process has replaced the file"));
        }
        journal.append(directory, blocks)
    }
}

impl JournaledSave {
    /// The size of what was written.
    pub(crate) fn bytes(self) -> u64 {
        match self {
            Self::Appended { bytes } => bytes,
            Self::Folded(id) => id.length,
        }
    }
}

impl FileOutput<'_> {
    /// Ends the file with the checksum of its content. The ID does not cover that.
    pub(super) fn write_checksum(&mut self) -> io::Result<()> {
        self.0.flush()?;
        let IdentifiedFile { file, id } = self.0.get_mut();
        file.write_all(&id.checksum.to_be_bytes())
    }
}

impl Write for FileOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<F> IdentifiedFile<F> {
    pub(crate) fn new(file: F) -> Self {
        Self { file, id: SavedFileId::default() }
    }
}

impl<F: io::Read> io::Read for IdentifiedFile<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(buffer)?;
        self.id.add(&buffer[..length]);
        Ok(length)
    }
}

impl<F: Write> Write for IdentifiedFile<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.file.write(bytes)?;
        self.id.add(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Replaces a file, and returns the ID of its new content. Leaves its journal.
pub(super) fn replace_identified(
    directory: &Path,
    name: &str,
    write: impl FnOnce(&mut FileOutput<'_>) -> io::Result<()>,
) -> io::Result<SavedFileId> {
    let mut id = SavedFileId::default();
    replace_file(directory, name, |file| {
        let mut output = FileOutput(BufWriter::with_capacity(PIECE_BYTES, IdentifiedFile::new(file)));
        write(&mut output)?;
        output.flush()?;
        id = output.0.get_ref().id;
        Ok(())
    })?;
    Ok(id)
}
