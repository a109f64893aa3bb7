//! `probe`: asks the server in this container whether it lives or is ready, for the probes of Kubernetes.

use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use clap::ValueEnum;
use pods_api_process::probe::{READY, address, is_same_user};

use super::error::ClientError;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: u64 = 4096;

/// What a probe asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ProbeKind {
    /// Whether the server answers
    Live,
    /// Whether it is ready
    Ready,
}

pub(super) fn run(kind: ProbeKind) -> Result<(), ClientError> {
    let answer = ask().map_err(ClientError::Probe)?;
    match answer.trim_end() {
        reason if kind == ProbeKind::Ready && reason != READY => {
            Err(ClientError::NotReady(reason.to_owned()))
        }
        _ => Ok(()),
    }
}

fn ask() -> io::Result<String> {
    let stream = UnixStream::connect_addr(&address()?)?;
    if !is_same_user(&stream) {
        return Err(io::Error::other("a process of another user has its socket"));
    }
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut answer = String::new();
    stream.take(MAX_ANSWER_BYTES).read_to_string(&mut answer)?;
    if answer.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(answer) }
}
