//! Which server to load, and its pods.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use bytes::Bytes;
use pods_api_proto::v1alpha1::ListPodsResponse;
use prost::Message as _;

use super::channels::Channels;
use crate::client::{EncodedCall, Settings};
use crate::generate::uid_of;
use crate::measure::Meter;

/// So large that flow control never limits a transfer. One workload measures the default windows.
const LARGE_WINDOW_BYTES: u32 = 0x4000_0000;

/// The protocol of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ServerProtocol {
    Http2,
    Floor,
}

/// A server to load.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) socket: PathBuf,
    pub(crate) protocol: ServerProtocol,
    pub(crate) settings: Settings,
    /// The server's process, whose cost is measured.
    pub(crate) pid: u32,
    /// The name of a thread whose cost does not count.
    pub(crate) ignored_thread: Option<&'static str>,
}

impl Target {
    /// An HTTP/2 server, reached with large flow-control windows.
    pub(crate) fn new(socket: PathBuf, pid: u32) -> Self {
        let settings = Settings { window_bytes: LARGE_WINDOW_BYTES, ..Settings::default() };
        Self { socket, protocol: ServerProtocol::Http2, settings, pid, ignored_thread: None }
    }

    /// Starts to measure the cost of the server and of this process.
    pub(super) fn meter(&self) -> anyhow::Result<Meter> {
        Meter::start(self.pid, self.ignored_thread)
    }
}

/// Returns the process that listens on a socket.
pub(crate) fn listener_of(socket: &Path) -> anyhow::Result<u32> {
    let stream =
        UnixStream::connect(socket).with_context(|| format!("connecting to {}", socket.display()))?;
    let peer = rustix::net::sockopt::socket_peercred(&stream).context("reading the server's process ID")?;
    Ok(peer.pid.as_raw_nonzero().get().unsigned_abs())
}

/// Returns the pods of a server, each encoded.
pub(crate) fn list_pods(target: &Target) -> anyhow::Result<Vec<Bytes>> {
    let mut target = target.clone();
    target.settings.capture_bytes = usize::MAX;
    let response = Channels::connect(&target, 1)?.call(&EncodedCall::list())?;
    Ok(ListPodsResponse::decode(response).context("decoding the ListPodsResponse")?.pods)
}

/// Returns a GetPod call for each pod of a server.
pub(crate) fn get_calls(target: &Target) -> anyhow::Result<Vec<EncodedCall>> {
    list_pods(target)?.iter().map(|pod| Ok(EncodedCall::get(&uid_of(pod)?))).collect()
}
