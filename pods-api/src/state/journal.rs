//! The journal: the pods that have changed since the file of saved pods was written.
//!
//! After a line that names the format, each save appends one entry: the length of its body, the body, and a CRC-32. The
//! body has the time, and for each pod its UID and its encoding, each after its length. A pod that has left has an empty
//! encoding.
//!
//! The checksum also covers the [`PodsFileId`], so an entry is valid only for the file that it continues. A version
//! without a journal can therefore replace that file, and leave the journal. Reading ends at the first entry that is not
//! valid, so a save counts completely or not at all.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Instant, SystemTime};

use bytes::{Buf as _, BufMut as _, Bytes};
use crc32fast::Hasher;

use super::directory::{append_to_file, load_file, remove_file, replace_file};
use super::file::{PodsFileId, SavedPods, read_pod, take_block, take_time, unix_seconds};
use super::unsaved::ChangedPods;
use crate::pod::{PodUid, SourcePod};

const FORMAT: &[u8] = b"pods-api journal 1\n";
const FILE: &str = "pods.journal";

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
pub(super) struct SavedJournal(Bytes);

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
    /// The journal would be larger than the file that it continues, someone else has changed one of the two, or the write
    /// fails. Save all pods then.
    pub(super) fn append(mut self, directory: &Path, changed: &ChangedPods) -> io::Result<Self> {
        let entry = encode_entry(self.base, changed);
        let length = self.length + entry.len() as u64;
        if length > self.base.length {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if PodsFileId::read(directory)? != self.base {
            return Err(io::Error::other("another process has replaced the saved pods"));
        }
        if self.begun_at.is_some() {
            append_to_file(directory, FILE, self.length, &entry)?;
        } else {
            replace_file(directory, FILE, |file| {
                file.write_all(FORMAT).and_then(|()| file.write_all(&entry))
            })?;
            self.begun_at = Some(Instant::now());
        }
        Ok(Self { length, ..self })
    }
}

impl SavedJournal {
    /// Returns `None` if there is no journal, or the file is something else.
    pub(super) fn load(directory: &Path) -> Option<Self> {
        load_file(directory, FILE, |bytes| {
            let journal = bytes.starts_with(FORMAT).then(|| Self(Bytes::from(bytes).slice(FORMAT.len()..)));
            journal.ok_or("not a journal of saved pods, or one of another version")
        })
    }

    /// Applies the valid entries to the pods of the file `base`.
    pub(super) fn apply(mut self, base: PodsFileId, saved: &mut SavedPods) {
        let mut pods: BTreeMap<_, _> = saved.pods.drain(..).map(|pod| (pod.uid.clone(), Some(pod))).collect();
        while !self.0.is_empty() {
            let bytes = self.0.len();
            let Some(entry) = self.take_entry(base) else {
                tracing::info!(
                    bytes,
                    "ignoring the rest of the journal: it is incomplete, or older than the saved pods"
                );
                break;
            };
            saved.saved_at = entry.saved_at;
            pods.extend(entry.pods);
        }
        saved.pods.extend(pods.into_values().flatten());
    }

    fn take_entry(&mut self, base: PodsFileId) -> Option<JournalEntry> {
        let mut body = take_block(&mut self.0)?;
        if self.0.try_get_u32().ok()? != checksum(base, &body) {
            return None;
        }
        let mut entry = JournalEntry { saved_at: take_time(&mut body)?, pods: Vec::new() };
        while !body.is_empty() {
            let (uid, pod) = (take_block(&mut body)?, take_block(&mut body)?);
            let pod = if pod.is_empty() { None } else { Some(read_pod(&pod).ok()?) };
            entry.pods.push((str::from_utf8(&uid).ok()?.into(), pod));
        }
        Some(entry)
    }
}

fn encode_entry(base: PodsFileId, changed: &ChangedPods) -> Vec<u8> {
    let mut body = unix_seconds().to_be_bytes().to_vec();
    for (uid, record) in changed {
        for block in [uid.as_str().as_bytes(), record.as_ref().map_or(&[], |record| record.pod_bytes())] {
            body.put_u64(block.len() as u64);
            body.put_slice(block);
        }
    }
    [&(body.len() as u64).to_be_bytes()[..], &body, &checksum(base, &body).to_be_bytes()].concat()
}

fn checksum(base: PodsFileId, body: &[u8]) -> u32 {
    let mut checksum = Hasher::new_with_initial(base.checksum);
    checksum.update(&base.length.to_be_bytes());
    checksum.update(body);
    checksum.finalize()
}
