//! Runs `pods-api inject`.

use std::io::{Seek as _, Write as _};
use std::process::Output;

use crate::harness::{binary, stderr};

/// Runs the command with this standard input.
pub(crate) fn run(flags: &[&str], input: impl AsRef<[u8]>) -> Output {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_ref()).unwrap();
    file.rewind().unwrap();
    binary().arg("inject").args(flags).arg("-").stdin(file).output().unwrap()
}

/// Returns the output of a run that must succeed.
#[track_caller]
pub(crate) fn inject(flags: &[&str], input: &str) -> String {
    let output = run(flags, input);
    assert!(output.status.success(), "{input}: {}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}
