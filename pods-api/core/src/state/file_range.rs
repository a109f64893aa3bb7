//! Reads a large file of the state directory piece by piece, so that it is never in memory as a whole.
//!
//! A server replaces such a file, or appends to it. So the bytes of a range do not change while it is open.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use crc32fast::Hasher;

use super::directory::LoadError;

/// How much is read at once for a checksum.
const PIECE_BYTES: u64 = 64 << 10;

/// Some bytes of an open file. Each `take` method removes bytes from the front, and fails if there are too
/// few.
#[derive(Debug, Clone)]
pub(super) struct FileRange {
    file: Rc<File>,
    start: u64,
    length: u64,
}

impl FileRange {
    /// Returns the rest of a file that begins with `prefix`. `None` if it begins with something else.
    pub(super) fn after(prefix: &[u8], file: File) -> io::Result<Option<Self>> {
        let start = prefix.len() as u64;
        let mut found = Vec::new();
        io::copy(&mut io::Read::take(&file, start), &mut found)?;
        if found != prefix {
            return Ok(None);
        }
        let length = file.metadata()?.len().saturating_sub(start);
        Ok(Some(Self { file: Rc::new(file), start, length }))
    }

    pub(super) fn len(&self) -> u64 {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn take(&mut self, length: u64) -> Result<Self, LoadError> {
        if length > self.length {
            return Err(LoadError::unusable("it ends too early"));
        }
        let front = Self { length, ..self.clone() };
        self.start += length;
        self.length -= length;
        Ok(front)
    }

    /// Takes a length, and returns that many of the following bytes.
    pub(super) fn take_block(&mut self) -> Result<Self, LoadError> {
        let length = u64::from_be_bytes(self.take_array()?);
        self.take(length)
    }

    pub(super) fn take_time(&mut self) -> Result<SystemTime, LoadError> {
        let since_epoch = Duration::from_secs(u64::from_be_bytes(self.take_array()?));
        SystemTime::UNIX_EPOCH.checked_add(since_epoch).ok_or_else(|| LoadError::unusable("no valid time"))
    }

    /// Takes a checksum, and returns it if it is that of `content`. `hasher` has what precedes the content.
    pub(super) fn take_checksum_of(&mut self, content: &Self, mut hasher: Hasher) -> Result<u32, LoadError> {
        let expected = u32::from_be_bytes(self.take_array()?);
        let mut rest = content.clone();
        while !rest.is_empty() {
            let piece = rest.take(rest.length.min(PIECE_BYTES))?;
            hasher.update(&piece.read()?);
        }
        if hasher.finalize() != expected {
            return Err(LoadError::unusable("its checksum is wrong: it was damaged or cut off"));
        }
        Ok(expected)
    }

    /// Reads all bytes of the range.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.length).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, self.start)?;
        Ok(bytes)
    }

    fn take_array<const N: usize>(&mut self) -> Result<[u8; N], LoadError> {
        let range = self.take(N as u64)?;
        let mut bytes = [0; N];
        range.file.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes)
    }
}

/// Reading removes bytes from the front.
impl io::Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.length).unwrap_or(usize::MAX));
        let length = self.file.read_at(&mut buffer[..wanted], self.start)?;
        self.start += length as u64;
        self.length -= length as u64;
        Ok(length)
    }
}
