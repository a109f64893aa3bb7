//! The journal: the pods that have changed since the file of saved pods was written.
//!
//! After a line that names the format, each save appends one entry: the length of its body, the body, and a
//! CRC-32. The body has the time, and for each pod its UID and its encoding, each after its length. A pod
//! that has left has an empty encoding.
//!
//! The checksum also covers the [`PodsFileId`], so an entry is valid only for the file that it continues. A
//! version without a journal can therefore replace that file, and leave the journal. Reading ends at the
//! first entry that is not valid, so a save counts completely or not at all.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Instant, SystemTime};

use crc32fast::Hasher;

use super::directory::{LoadError, append_to_file, or_warn, remove_file, replace_file, try_open_file};
use super::file::{PodsFileId, SavedPods, read_pod, unix_seconds};
use super::file_range::FileRange;
use super::unsaved::ChangedPods;
use crate::pod::{PodPool, PodUid, SourcePod};

const FORMAT: &[u8] = b"pods-api journal 1\n";
const FILE: &str = "pods.journal";

/// The size of a length, and of a time.
const NUMBER_BYTES: u64 = size_of::<u64>() as u64;
const CHECKSUM_BYTES: u64 = size_of::<u32>() as u64;

/// Appends to the journal of one file of saved pods.
#[derive(Debug)]
pub(super) struct JournalWriter {
    base: PodsFileId,
    length: u64,
    /// When the first entry was written. Until then, the journal has no file.
    pub(super) begun_at: Option<Instant>,
}

/// The entries that an earlier process has written, not checked yet.
#[derive(Debug)]
pub(super) struct SavedJournal(FileRange);

struct JournalEntry {
    saved_at: SystemTime,
    pods: Vec<(PodUid, Option<SourcePod>)>,
}

impl JournalWriter {
    /// Begins the journal of a new file of saved pods, and removes that of the old one.
    pub(super) fn new(directory: &Path, base: PodsFileId) -> io::Result<Self> {
        remove_file(directory, FILE)?;
        Ok(Self { base, length: FORMAT.len() as u64, begun_at: None })
    }

    /// Appends one entry.
    ///
    /// # Errors
    /// The journal would be larger than the file that it continues, someone else has changed one of the two,
    /// or the write fails. Save all pods then.
    pub(super) fn append(mut self, directory: &Path, changed: &ChangedPods) -> io::Result<Self> {
        let length = self.length + NUMBER_BYTES + body_length(changed) + CHECKSUM_BYTES;
        if length > self.base.length {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if PodsFileId::read(directory)? != self.base {
            return Err(io::Error::other("another process has replaced the saved pods"));
        }

        let has_file = self.begun_at.is_some();
        if has_file {
            append_to_file(directory, FILE, self.length, |file| write_entry(file, self.base, changed))?;
        } else {
            replace_file(directory, FILE, |file| {
                file.write_all(FORMAT)?;
                write_entry(file, self.base, changed)
            })?;
            self.begun_at = Some(Instant::now());
        }
        Ok(Self { length, ..self })
    }
}

impl SavedJournal {
    /// Returns `None` if there is no journal, or the file is something else. Later entries do not count.
    pub(super) fn open(directory: &Path) -> Option<Self> {
        or_warn(try_open_file(directory, FILE, |file| match FileRange::after(FORMAT, file)? {
            Some(entries) => Ok(Self(entries)),
            None => Err(LoadError::unusable("not a journal of saved pods, or one of another version")),
        }))
    }

    /// Applies the valid entries to the pods of the file `base`.
    pub(super) fn apply(mut self, base: PodsFileId, saved: &mut SavedPods, pool: &PodPool) {
        // `None` stands for a pod that has left.
        let mut pods: BTreeMap<_, _> = saved.pods.drain(..).map(|pod| (pod.uid.clone(), Some(pod))).collect();
        while !self.0.is_empty() {
            let bytes = self.0.len();
            match self.take_entry(base, pool) {
                Ok(entry) => {
                    saved.saved_at = entry.saved_at;
                    pods.extend(entry.pods);
                }
                Err(LoadError::Unreadable(error)) => {
                    tracing::warn!(bytes, %error, "cannot read the rest of the journal; continuing without it");
                    break;
                }
                Err(LoadError::Unusable(_)) => {
                    tracing::info!(
                        bytes,
                        "ignoring the rest of the journal: it is incomplete, or older than the saved pods"
                    );
                    break;
                }
            }
        }
        saved.pods.extend(pods.into_values().flatten());
    }

    fn take_entry(&mut self, base: PodsFileId, pool: &PodPool) -> Result<JournalEntry, LoadError> {
        let mut body = self.0.take_block()?;
        self.0.take_checksum_of(&body, entry_hasher(base))?;

        let mut entry = JournalEntry { saved_at: body.take_time()?, pods: Vec::new() };
        while !body.is_empty() {
            let uid_bytes = body.take_block()?.read()?;
            let uid = str::from_utf8(&uid_bytes).map_err(LoadError::unusable)?;
            let encoding = body.take_block()?;
            let pod = if encoding.is_empty() { None } else { Some(read_pod(&encoding, pool)?) };
            entry.pods.push((uid.into(), pod));
        }
        Ok(entry)
    }
}

/// The UID and the encoding of each pod.
fn blocks(changed: &ChangedPods) -> impl Iterator<Item = &[u8]> {
    changed.iter().flat_map(|(uid, record)| {
        [uid.as_str().as_bytes(), record.as_ref().map_or(&[], |record| record.pod_bytes())]
    })
}

fn body_length(changed: &ChangedPods) -> u64 {
    NUMBER_BYTES + blocks(changed).map(|block| NUMBER_BYTES + block.len() as u64).sum::<u64>()
}

fn write_entry(output: &mut impl Write, base: PodsFileId, changed: &ChangedPods) -> io::Result<()> {
    output.write_all(&body_length(changed).to_be_bytes())?;
    let mut hasher = entry_hasher(base);
    let mut write = |bytes: &[u8]| {
        hasher.update(bytes);
        output.write_all(bytes)
    };
    write(&unix_seconds().to_be_bytes())?;
    for block in blocks(changed) {
        write(&(block.len() as u64).to_be_bytes())?;
        write(block)?;
    }
    output.write_all(&hasher.finalize().to_be_bytes())
}

/// Begins the checksum of an entry. Its body comes next.
fn entry_hasher(base: PodsFileId) -> Hasher {
    let mut hasher = Hasher::new_with_initial(base.checksum);
    hasher.update(&base.length.to_be_bytes());
    hasher
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    #[test]
    fn entry_has_the_format_of_the_releases() {
        let pod = PodSketch::new("a").source_pod();
        let changed = ChangedPods::from([("a".into(), Some(record_of(&pod, 1))), ("gone".into(), None)]);
        let mut entry = Vec::new();
        write_entry(&mut entry, PodsFileId { length: 5, checksum: 7 }, &changed).unwrap();

        let block = |bytes: &[u8]| [&(bytes.len() as u64).to_be_bytes()[..], bytes].concat();
        let time = entry[8..16].to_vec();
        let body = [time, block(b"a"), block(&pod.pod), block(b"gone"), block(b"")].concat();
        let mut checksum = Hasher::new_with_initial(7);
        checksum.update(&5_u64.to_be_bytes());
        checksum.update(&body);
        assert_eq!(entry, [&block(&body)[..], &checksum.finalize().to_be_bytes()].concat());
    }
}
