//! Limits the size of files that a user names, and that are read whole: kubeconfigs, certificates, keys and
//! tokens.

use std::io;
use std::path::Path;

/// A bundle of all public CAs has less than a megabyte.
const MAX_MIB: u64 = 32;

/// Fails if a file is too large to be one of these. Leaves other errors to the reader.
pub fn check_size(path: &Path) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.len() > MAX_MIB << 20) {
        let message = format!("the file is larger than {MAX_MIB} MiB; check that this is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(())
}
