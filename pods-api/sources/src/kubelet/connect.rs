//! Connects to the socket and checks that a kubelet serves it.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use pods_api_net::dial;
use pods_api_process::file_version::FileVersion;
use pods_api_proto::podsapi::v1::WhoAmIRequest;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use tokio::net::UnixStream;
use tonic::Code;
use tonic::transport::Channel;

use super::error::UpstreamError;

/// The longest message with one pod. Lists have a limit of their own.
pub(super) const MAX_EVENT_BYTES: usize = 256 << 20;
/// The flow-control window of the stream and the connection. It allows a list of several megabytes in few
/// round trips.
const WINDOW: u32 = 4 << 20;

/// Returns the version of the socket's file. It changes when another process replaces the socket.
pub(super) fn socket_version(socket: &Path) -> Result<FileVersion, UpstreamError> {
    FileVersion::of(socket).map_err(|source| connect_error(socket, source))
}

/// Connects to the kubelet. Fails with [`UpstreamError::PodsApi`] if the server is another pods-api.
pub(super) async fn connect(socket: &Path, timeout: Duration) -> Result<Channel, UpstreamError> {
    let stream = UnixStream::connect(socket).await.map_err(|source| connect_error(socket, source))?;
    let endpoint = dial::endpoint().initial_stream_window_size(WINDOW).initial_connection_window_size(WINDOW);
    let handshake = within("connecting", timeout, dial::connect(endpoint, stream)).await?;
    let channel =
        handshake.map_err(|source| UpstreamError::Handshake { socket: socket.to_owned(), source })?;

    // Only pods-api implements this service, so a kubelet answers `Unimplemented`. Any other answer comes
    // from a pods-api, which can also be this process.
    let mut node = NodeClient::new(channel.clone());
    match within("WhoAmI", timeout, node.who_am_i(WhoAmIRequest {})).await? {
        Err(status) if status.code() == Code::Unimplemented => Ok(channel),
        // An error with a source did not come from the server: the connection was lost, or the protocol is
        // not gRPC.
        Err(status) if std::error::Error::source(&status).is_some() => {
            Err(UpstreamError::call("WhoAmI", status))
        }
        Ok(_) | Err(_) => Err(UpstreamError::PodsApi(socket.to_owned())),
    }
}

/// Adds a timeout to a call.
pub(super) async fn within<T>(
    call: &'static str,
    timeout: Duration,
    response: impl Future<Output = T>,
) -> Result<T, UpstreamError> {
    tokio::time::timeout(timeout, response).await.map_err(|_| UpstreamError::Timeout { call, timeout })
}

fn connect_error(socket: &Path, source: std::io::Error) -> UpstreamError {
    let socket = socket.to_owned();
    match source.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => UpstreamError::NoSocket(socket),
        ErrorKind::ConnectionRefused => UpstreamError::Stopped(socket),
        _ => UpstreamError::Connect { socket, source },
    }
}
