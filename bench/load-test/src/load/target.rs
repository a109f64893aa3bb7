//! Which server to load, and its pods.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use pods_api_proto::v1alpha1::ListPodsResponse;
use pods_api_wire::PodView;
use prost::Message as _;
use tokio::net::UnixStream;
use tonic::{Code, Status};

use super::channels::Channels;
use crate::client::{ClientConnection, EncodedCall, Session, Settings};
use crate::measure::{Meter, Usage};

/// The default socket of pods-api.
pub const PODS_API_SOCKET: &str = "/run/pods-api/pods-api.sock";
/// The socket of the kubelet's Pods API.
pub const KUBELET_SOCKET: &str = "/var/lib/kubelet/pods-api/pods-api.sock";

/// So large that flow control never limits a transfer. One workload measures the default windows.
const LARGE_WINDOW_BYTES: u32 = 0x4000_0000;

/// A server to load.
#[derive(Clone, Debug)]
pub struct Target {
    /// The UNIX socket at which it listens.
    pub socket: PathBuf,
    /// Starts the protocol of a new connection.
    pub open_session: fn(Settings) -> Box<dyn Session>,
    /// The settings of each connection to it.
    pub settings: Settings,
    /// The server's process, whose cost is measured. 0 if it is hidden.
    pub pid: u32,
    /// The name of a thread whose cost does not count.
    pub ignored_thread: Option<&'static str>,
}

impl Target {
    /// An HTTP/2 server, reached with large flow-control windows.
    pub fn new(socket: PathBuf, pid: u32) -> Self {
        let settings = Settings { window_bytes: LARGE_WINDOW_BYTES, ..Settings::default() };
        let open_session = |settings| Box::new(ClientConnection::new(settings)) as _;
        Self { socket, open_session, settings, pid, ignored_thread: None }
    }

    /// A running server.
    pub fn of_socket(socket: &Path) -> anyhow::Result<Self> {
        Ok(Self::new(socket.to_owned(), listener_of(socket)?))
    }

    /// Starts to measure the cost of the server and of this process.
    pub fn meter(&self) -> anyhow::Result<Meter> {
        Meter::start(self.pid, self.ignored_thread)
    }
}

/// Returns the process that listens on a socket, or 0 if this process cannot see it.
fn listener_of(socket: &Path) -> anyhow::Result<u32> {
    // Unlike rustix, tokio allows the process ID 0.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let stream = runtime.block_on(UnixStream::connect(socket));
    let stream = stream.with_context(|| format!("connecting to {}", socket.display()))?;
    let pid = stream.peer_cred().context("reading the server's process ID")?.pid().map(i32::unsigned_abs);
    Ok(pid.filter(|pid| Usage::of(*pid).is_ok()).unwrap_or(0))
}

/// Returns the pods of a server, each encoded.
pub fn list_pods(target: &Target) -> anyhow::Result<Vec<Bytes>> {
    let mut target = target.clone();
    target.settings.capture_bytes = usize::MAX;
    let response = Channels::connect(&target, 1)?.call(&EncodedCall::list())?;
    Ok(ListPodsResponse::decode(response).context("decoding the ListPodsResponse")?.pods)
}

/// Returns a GetPod call for each pod of a server. Waits for the rate limit, which an earlier load may have
/// reached.
pub fn get_calls(target: &Target) -> anyhow::Result<Vec<EncodedCall>> {
    let is_rejected =
        |error: &anyhow::Error| error.downcast_ref().map(Status::code) == Some(Code::ResourceExhausted);
    let mut pods = list_pods(target);
    for _ in 0..10 {
        if pods.as_ref().is_err_and(is_rejected) {
            std::thread::sleep(super::STEP);
            pods = list_pods(target);
        }
    }
    let pods = pods?;
    ensure!(!pods.is_empty(), "the server has no pods");
    pods.iter().map(|pod| Ok(EncodedCall::get(&uid_of(pod)?))).collect()
}

/// Returns the UID of an encoded pod.
pub fn uid_of(pod: &[u8]) -> anyhow::Result<String> {
    Ok(PodView::parse(pod).context("decoding a pod")?.uid.into_owned())
}
