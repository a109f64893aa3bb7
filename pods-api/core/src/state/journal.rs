//! A journal: what has changed since a file of the state directory was written.
//!
//! The journal of the file `NAME` is `NAME.journal`. After a line that names the format, each save appends one
//! entry: the length of its body, the body, and a CRC-32. The body has the time, and then blocks of bytes,
//! each after its length. The owner of the file decides what the blocks mean.
//!
//! The checksum also covers the [`SavedFileId`], so an entry is valid only for the file that it continues. A
//! version without a journal can therefore replace that file, and leave the journal. Reading ends at the
//! first entry that is not valid, so a save counts completely or not at all.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;
use std::time::SystemTime;

use crc32fast::Hasher;
use serde::de::DeserializeOwned;

use super::directory::{LoadError, append_to_file, open_file, remove_file, replace_file};
use super::file::unix_seconds;
use super::file_range::FileRange;
use super::journaled_file::{IdentifiedFile, PIECE_BYTES};

const FORMAT: &[u8] = b"pods-api journal 1\n";

/// The size of a length, and of a time.
const NUMBER_BYTES: u64 = size_of::<u64>() as u64;
const CHECKSUM_BYTES: u64 = size_of::<u32>() as u64;

/// Tells one content of a file from the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SavedFileId {
    /// The number of bytes that the checksum covers.
    pub(crate) length: u64,
    pub(super) checksum: u32,
}

/// A block of an entry. Its length precedes it, so it must write the same bytes each time.
pub(crate) trait JournalBlock {
    fn write_to(&self, output: &mut impl Write) -> io::Result<()>;
}

/// Counts the bytes that are written to it.
struct ByteCount(u64);

/// Appends to the journal of one file.
#[derive(Debug)]
pub(super) struct JournalWriter {
    name: String,
    base: SavedFileId,
    length: u64,
    /// The journal gets its file with the first entry.
    has_file: bool,
}

/// The entries that an earlier process has written, not checked yet.
#[derive(Debug)]
pub(crate) struct SavedJournal(FileRange);

/// An entry with the right checksum.
pub(crate) struct JournalEntry {
    pub(super) saved_at: SystemTime,
    /// The blocks that have not been taken yet.
    blocks: FileRange,
}

impl SavedFileId {
    /// Covers the next bytes of the file, too.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        let mut hasher = Hasher::new_with_initial(self.checksum);
        hasher.update(bytes);
        self.checksum = hasher.finalize();
        self.length += bytes.len() as u64;
    }
}

impl JournalBlock for &[u8] {
    fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        output.write_all(self)
    }
}

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl JournalWriter {
    /// Begins the journal of the new content of `file`, and removes that of the old one.
    pub(super) fn new(directory: &Path, file: &str, base: SavedFileId) -> io::Result<Self> {
        let name = journal_of(file);
        remove_file(directory, &name)?;
        Ok(Self { name, base, length: FORMAT.len() as u64, has_file: false })
    }

    /// Appends one entry, and returns its size.
    ///
    /// # Errors
    /// The journal would be larger than its file, someone else has changed it, or the write fails. Replace
    /// the file then, and begin a new journal.
    pub(super) fn append(&mut self, directory: &Path, blocks: &[impl JournalBlock]) -> io::Result<u64> {
        let lengths = lengths_of(blocks)?;
        let entry_bytes = NUMBER_BYTES + body_length(&lengths) + CHECKSUM_BYTES;
        if self.length + entry_bytes > self.base.length {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        if self.has_file {
            append_to_file(directory, &self.name, self.length, |file| {
                write_entry(file, self.base, blocks, &lengths)
            })?;
        } else {
            replace_file(directory, &self.name, |file| {
                file.write_all(FORMAT)?;
                write_entry(file, self.base, blocks, &lengths)
            })?;
            self.has_file = true;
        }
        self.length += entry_bytes;
        Ok(entry_bytes)
    }
}

impl SavedJournal {
    /// Returns `None` if `file` has no journal, or that is something else. Later entries do not count.
    pub(crate) fn open(directory: &Path, file: &str) -> Option<Self> {
        open_file(directory, &journal_of(file), |file| match FileRange::after(FORMAT, file)? {
            Some(entries) => Ok(Self(entries)),
            None => Err(LoadError::unusable("not a journal, or one of another version")),
        })
    }

    /// Passes on the valid entries for the file `base`, the oldest first, until `apply` fails.
    pub(crate) fn replay(
        mut self,
        base: SavedFileId,
        mut apply: impl FnMut(JournalEntry) -> Result<(), LoadError>,
    ) {
        while !self.0.is_empty() {
            let bytes = self.0.len();
            match self.take_entry(base).and_then(&mut apply) {
                Ok(()) => {}
                Err(LoadError::Unreadable(error)) => {
                    tracing::warn!(bytes, %error, "cannot read the rest of the journal; continuing without it");
                    return;
                }
                Err(LoadError::Unusable(_)) => {
                    tracing::info!(
                        bytes,
                        "ignoring the rest of the journal: it is incomplete, or older than the saved file"
                    );
                    return;
                }
            }
        }
    }

    fn take_entry(&mut self, base: SavedFileId) -> Result<JournalEntry, LoadError> {
        let mut body = self.0.take_block()?;
        self.0.take_checksum_of(&body, entry_hasher(base))?;
        let saved_at = body.take_time()?;
        Ok(JournalEntry { saved_at, blocks: body })
    }
}

impl JournalEntry {
    /// Whether all blocks have been taken.
    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(crate) fn take_text(&mut self) -> Result<String, LoadError> {
        String::from_utf8(self.take_block()?.read()?).map_err(LoadError::unusable)
    }

    /// Decodes a block of JSON while it is read.
    pub(crate) fn take_json<T: DeserializeOwned>(&mut self) -> Result<T, LoadError> {
        Ok(serde_json::from_reader(BufReader::with_capacity(PIECE_BYTES, self.take_block()?))?)
    }

    pub(super) fn take_block(&mut self) -> Result<FileRange, LoadError> {
        self.blocks.take_block()
    }
}

fn journal_of(file: &str) -> String {
    format!("{file}.journal")
}

fn lengths_of(blocks: &[impl JournalBlock]) -> io::Result<Vec<u64>> {
    let mut lengths = Vec::with_capacity(blocks.len());
    for block in blocks {
        let mut count = ByteCount(0);
        block.write_to(&mut count)?;
        lengths.push(count.0);
    }
    Ok(lengths)
}

fn body_length(block_lengths: &[u64]) -> u64 {
    NUMBER_BYTES + block_lengths.iter().map(|length| NUMBER_BYTES + length).sum::<u64>()
}

fn write_entry(
    output: &mut impl Write,
    base: SavedFileId,
    blocks: &[impl JournalBlock],
    lengths: &[u64],
) -> io::Result<()> {
    output.write_all(&body_length(lengths).to_be_bytes())?;

    let mut checked = IdentifiedFile::new(&mut *output);
    checked.id.checksum = entry_hasher(base).finalize();
    let mut body = BufWriter::new(checked);
    body.write_all(&unix_seconds().to_be_bytes())?;
    for (block, length) in blocks.iter().zip(lengths) {
        body.write_all(&length.to_be_bytes())?;
        block.write_to(&mut body)?;
    }
    let checksum = body.into_inner().map_err(io::IntoInnerError::into_error)?.id.checksum;

    output.write_all(&checksum.to_be_bytes())
}

/// Begins the checksum of an entry. Its body comes next.
fn entry_hasher(base: SavedFileId) -> Hasher {
    let mut hasher = Hasher::new_with_initial(base.checksum);
    hasher.update(&base.length.to_be_bytes());
    hasher
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};
    use crate::state::file::blocks_of;
    use crate::state::unsaved::ChangedPods;

    #[test]
    fn entry_has_the_format_of_the_releases() {
        let pod = PodSketch::new("a").source_pod();
        let changed = ChangedPods::from([("a".into(), Some(record_of(&pod, 1))), ("gone".into(), None)]);
        let mut entry = Vec::new();
        let blocks = blocks_of(&changed);
        let base = SavedFileId { length: 5, checksum: 7 };
        write_entry(&mut entry, base, &blocks, &lengths_of(&blocks).unwrap()).unwrap();

        let block = |bytes: &[u8]| [&(bytes.len() as u64).to_be_bytes()[..], bytes].concat();
        let time = entry[8..16].to_vec();
        let body = [time, block(b"a"), block(&pod.pod), block(b"gone"), block(b"")].concat();
        let mut checksum = Hasher::new_with_initial(7);
        checksum.update(&5_u64.to_be_bytes());
        checksum.update(&body);
        assert_eq!(entry, [&block(&body)[..], &checksum.finalize().to_be_bytes()].concat());
    }
}
