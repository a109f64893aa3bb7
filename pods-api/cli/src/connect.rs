//! Connects to the server's UNIX socket.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use pods_api_core::defaults::{DEFAULT_KUBERNETES_SOCKET, DEFAULT_SOCKET, KUBELET_SOCKET};
use pods_api_net::dial;
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_types::StatusExt as _;

use super::ServerAddress;
use super::error::ClientError;
use super::output::print_note;

/// The largest message that the client accepts. A server with enough memory sends a list of this size.
pub(super) const MESSAGE_LIMIT: usize = pods_api_core::sizing::memory::MAX_LIST_BYTES;

/// The flow-control window of each stream and of the connection. It allows a list of several megabytes in few
/// round trips.
const WINDOW: u32 = 4 << 20;

/// How long [`quick_call`] waits for the answer. A healthy server needs less than a millisecond.
const QUICK_CALL: Duration = Duration::from_secs(10);

/// How long [`paced_call`] repeats a call.
const RATE_LIMIT_WAIT: Duration = Duration::from_secs(5);

/// How long every command waits for a server, which may have been started just before the command.
const START: Duration = Duration::from_secs(1);

/// The pause between two attempts to connect.
const PAUSE: Duration = Duration::from_millis(50);

/// How long a watch waits for a server that restarts.
const RESTART: Duration = Duration::from_secs(5);

/// Connects to the given socket. Without one, connects to pods-api, or to the kubelet if pods-api does not
/// run.
pub(super) async fn connect(address: &ServerAddress) -> Result<Channel, ClientError> {
    let channel = connect_to(address, &[DEFAULT_SOCKET, KUBELET_SOCKET]).await?;
    wait_until_ready(&channel).await?;
    Ok(channel)
}

/// Waits for a pods-api that restarts, unless the user has named a socket. For commands that wait for pods.
pub(super) async fn wait_for_default_server(address: &ServerAddress) -> Result<(), ClientError> {
    if address.socket.is_some() {
        return Ok(());
    }
    wait_for_restart(Path::new(DEFAULT_SOCKET), RESTART).await
}

/// Repeats `attempt` while the server is starting, restarting or being replaced, but at most for `limit`.
/// Each attempt gets the time that is left. Without the directory of the socket, no server is installed.
pub(super) async fn across_restarts<T>(
    address: &ServerAddress,
    limit: Duration,
    attempt: impl AsyncFn(Duration) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let socket = address.socket.as_deref().unwrap_or(Path::new(DEFAULT_SOCKET));
    let is_installed = socket.with_file_name(".").exists();
    let start = Instant::now();
    let mut has_told = false;
    loop {
        match attempt(limit.saturating_sub(start.elapsed())).await {
            Err(error) if is_installed && error.is_server_away() && start.elapsed() < limit => {}
            result => return result,
        }
        if !has_told {
            print_note("waiting for pods-api, which may be restarting")?;
            has_told = true;
        }
        sleep(PAUSE).await;
    }
}

/// Waits until a server listens on the socket, if its directory shows that there was one.
async fn wait_for_restart(socket: &Path, limit: Duration) -> Result<(), ClientError> {
    let is_present = async || match UnixStream::connect(socket).await {
        Ok(_) => Ok(true),
        Err(error) => Ok(!matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)),
    };
    if socket.parent().is_some_and(Path::exists) {
        wait_until(is_present, limit, "pods-api, which may be restarting").await?;
    }
    Ok(())
}

/// Waits for a server that has just started and still reads its sources. Other servers count as ready.
pub(super) async fn wait_until_ready(channel: &Channel) -> Result<(), ClientError> {
    let mut client = HealthClient::new(channel.clone());
    let is_ready = async || match quick_call(async || client.check(HealthCheckRequest::default()).await).await
    {
        Ok(answer) => Ok(answer.status() != ServingStatus::NotServing),
        Err(error @ ClientError::Silent(_)) => Err(error),
        // The server closes a connection beyond a limit after its first call, so only this call gets the
        // reason.
        Err(ClientError::Call(status))
            if matches!(status.code(), Code::ResourceExhausted | Code::PermissionDenied) =>
        {
            Err(ClientError::Call(status))
        }
        Err(_) => Ok(true),
    };
    wait_until(is_ready, RESTART, "pods-api to read its sources").await
}

/// Repeats a check until it holds, but at most for `limit`. If this takes a while, prints what the command
/// waits for.
async fn wait_until(
    mut holds: impl AsyncFnMut() -> Result<bool, ClientError>,
    limit: Duration,
    what: &str,
) -> Result<(), ClientError> {
    let start = Instant::now();
    let mut has_told = false;
    while !holds().await? && start.elapsed() < limit {
        if !has_told && start.elapsed() >= limit / 10 {
            print_note(&format!("waiting up to {} s for {what}", limit.as_secs()))?;
            has_told = true;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Connects to the given socket. Without one, connects to pods-api. For requests that the kubelet does not
/// support.
pub(super) async fn connect_to_pods_api(address: &ServerAddress) -> Result<Channel, ClientError> {
    connect_to(address, &[DEFAULT_SOCKET]).await
}

/// Makes a call that a healthy server answers at once.
pub(super) async fn quick_call<T>(
    call: impl AsyncFnMut() -> Result<Response<T>, Status>,
) -> Result<T, ClientError> {
    Ok(timeout(QUICK_CALL, paced_call(call)).await.map_err(|_| ClientError::Silent(QUICK_CALL))??)
}

/// Makes a call, and repeats it while the rate limit rejects it. All commands of a user share one limit, and
/// a shell loop can exceed it.
pub(super) async fn paced_call<T>(
    mut call: impl AsyncFnMut() -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    let start = Instant::now();
    loop {
        let status = match call().await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        let retry = status.get_details_retry_info().filter(|_| status.code() == Code::ResourceExhausted);
        match retry.and_then(|retry| retry.retry_delay) {
            Some(delay) if delay < RATE_LIMIT_WAIT.saturating_sub(start.elapsed()) => sleep(delay).await,
            _ => return Err(status),
        }
    }
}

async fn connect_to(address: &ServerAddress, defaults: &[&str]) -> Result<Channel, ClientError> {
    let (socket, stream) = open_within(START, address, defaults).await?;
    if address.socket.is_none() && socket == Path::new(KUBELET_SOCKET) {
        print_note("pods-api does not answer; asking the kubelet instead")?;
    }
    let endpoint = dial::endpoint().initial_stream_window_size(WINDOW).initial_connection_window_size(WINDOW);
    dial::connect(endpoint, stream).await.map_err(|error| ClientError::Handshake(socket, error))
}

/// Repeats [`open`] until a server listens, but at most for `limit`. For the first half of that time, it
/// tries only the first of `defaults`, so that the kubelet does not answer in place of a pods-api that is
/// starting.
async fn open_within(
    limit: Duration,
    address: &ServerAddress,
    defaults: &[&str],
) -> Result<(PathBuf, UnixStream), ClientError> {
    let start = Instant::now();
    loop {
        let waited = start.elapsed();
        let sockets = if waited < limit / 2 { defaults.get(..1).unwrap_or_default() } else { defaults };
        match open(address, sockets).await {
            Err(error) if error.is_absent_server() && waited < limit => sleep(PAUSE).await,
            result => return result,
        }
    }
}

/// Connects to the given socket, or to the first of `defaults` on which a server listens.
async fn open(address: &ServerAddress, defaults: &[&str]) -> Result<(PathBuf, UnixStream), ClientError> {
    match &address.socket {
        Some(socket) if socket.file_name() == Path::new(DEFAULT_KUBERNETES_SOCKET).file_name() => {
            Err(ClientError::KubernetesSocket(socket.clone()))
        }
        Some(socket) => match UnixStream::connect(socket).await {
            Ok(stream) => Ok((socket.clone(), stream)),
            Err(error) => Err(ClientError::of_socket(socket.clone(), error)),
        },
        None => connect_to_first(defaults).await,
    }
}

/// Connects to the first socket on which a server listens.
async fn connect_to_first(sockets: &[impl AsRef<Path>]) -> Result<(PathBuf, UnixStream), ClientError> {
    let mut failures: Vec<(PathBuf, io::Error)> = Vec::new();
    for socket in sockets.iter().map(AsRef::as_ref) {
        match UnixStream::connect(socket).await {
            Ok(stream) => return Ok((socket.to_owned(), stream)),
            Err(error) => failures.push((socket.to_owned(), error)),
        }
    }
    Err(ClientError::NoServer(failures))
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn first_listening_socket_is_used_and_an_error_names_both() {
        let root = tempfile::TempDir::new().unwrap();
        let (first, second) = (root.path().join("first.sock"), root.path().join("second.sock"));
        drop(UnixListener::bind(&first).unwrap());
        let error = connect_to_first(&[&first, &second]).await.unwrap_err().to_string();
        assert!(error.contains("first.sock: Connection refused"), "{error}");
        assert!(error.contains("second.sock: No such file or directory"), "{error}");
        assert!(error.contains("pods-api serve") && error.contains("--socket"), "{error}");

        let _kubelet = UnixListener::bind(&second).unwrap();
        assert_eq!(connect_to_first(&[&first, &second]).await.unwrap().0, second);
        std::fs::remove_file(&first).unwrap();
        let _pods_api = UnixListener::bind(&first).unwrap();
        assert_eq!(connect_to_first(&[&first, &second]).await.unwrap().0, first);
    }

    #[tokio::test]
    async fn command_waits_for_a_server_that_starts() {
        let root = tempfile::TempDir::new().unwrap();
        let address = ServerAddress { socket: Some(root.path().join("pods-api.sock")) };
        let mut waiting = std::pin::pin!(open_within(Duration::from_secs(60), &address, &[]));
        assert!(timeout(Duration::from_millis(1), &mut waiting).await.is_err());
        let _server = UnixListener::bind(address.socket.as_ref().unwrap()).unwrap();
        waiting.await.unwrap();
    }

    #[tokio::test]
    async fn server_that_starts_is_preferred_to_the_kubelet() {
        let root = tempfile::TempDir::new().unwrap();
        let paths = ["pods-api.sock", "kubelet.sock"].map(|name| root.path().join(name));
        let sockets = paths.each_ref().map(|path| path.to_str().unwrap());
        let _kubelet = UnixListener::bind(&paths[1]).unwrap();
        let open = |limit| open_within(limit, &ServerAddress { socket: None }, &sockets);
        assert_eq!(open(PAUSE).await.unwrap().0, paths[1]);
        let mut waiting = std::pin::pin!(open(Duration::from_secs(600)));
        assert!(timeout(PAUSE, &mut waiting).await.is_err());
        let _server = UnixListener::bind(&paths[0]).unwrap();
        assert_eq!(waiting.await.unwrap().0, paths[0]);
    }

    #[tokio::test]
    async fn watch_waits_for_a_server_that_restarts_but_not_where_there_was_none() {
        let root = tempfile::TempDir::new().unwrap();
        let minute = Duration::from_secs(60);
        wait_for_restart(&root.path().join("missing/pods-api.sock"), minute).await.unwrap();
        let socket = root.path().join("pods-api.sock");
        let mut waiting = std::pin::pin!(wait_for_restart(&socket, minute));
        assert!(timeout(Duration::from_millis(1), &mut waiting).await.is_err());
        let _server = UnixListener::bind(&socket).unwrap();
        waiting.await.unwrap();
        wait_for_restart(&root.path().join("other.sock"), Duration::from_millis(1)).await.unwrap();
    }
}
