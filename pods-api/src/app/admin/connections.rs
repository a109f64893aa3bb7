//! Serves the connections of the admin listener.
//!
//! Every user of the machine can connect, and so can every pod in the host's network. So the server closes a
//! connection after one request, and after a few seconds in any case. If too many connections are open, it
//! closes the oldest one, which had the most time for its request. So idle connections do not delay other
//! clients.

use std::collections::VecDeque;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;

/// The longest request line with headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// The pause after a failed accept, for example because there are too many open files.
const RETRY: Duration = Duration::from_millis(100);

/// Accepts connections and answers their requests. Never returns. `lifetime` is the longest time between
/// accepting a connection and the end of its response.
pub(super) async fn serve(listener: TcpListener, router: Router, max_connections: usize, lifetime: Duration) {
    let mut open = VecDeque::<AbortHandle>::new();
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection of the admin listener");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        };

        open.retain(|connection| !connection.is_finished());
        if open.len() == max_connections
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }

        let answering = tokio::time::timeout(lifetime, answer(socket, router.clone()));
        let task = tokio::spawn(pods_api_process::supervisor::isolated(answering)).abort_handle();
        open.push_back(task);
        // Let the new task answer a request that has already arrived, before the next connection is accepted.
        tokio::task::yield_now().await;
    }
}

/// Answers one request. Ignores errors, because only the client can cause them.
async fn answer(socket: TcpStream, router: Router) {
    let mut http = http1::Builder::new();
    http.keep_alive(false).max_buf_size(MAX_HEAD_BYTES);
    let _ = http.serve_connection(TokioIo::new(socket), TowerToHyperService::new(router)).await;
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{SocketAddr, TcpStream as Client};

    use super::*;

    /// Runs a test with a new listener, which accepts four connections at a time.
    fn with_server(lifetime: Duration, test: impl FnOnce(SocketAddr) + Send + 'static) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let router = Router::new().route("/", axum::routing::get(|| async { "here" }));
            let server = tokio::spawn(serve(listener, router, 4, lifetime));
            tokio::task::spawn_blocking(move || test(address)).await.unwrap();
            server.abort();
        });
    }

    fn connect(address: SocketAddr) -> Client {
        let client = Client::connect(address).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        client
    }

    /// Returns everything that the server sends until it closes the connection.
    fn read(mut client: Client) -> String {
        let mut text = String::new();
        client.read_to_string(&mut text).unwrap();
        text
    }

    fn request(mut client: Client) -> String {
        client.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        read(client)
    }

    #[test]
    fn oldest_connection_is_closed_for_a_new_one() {
        with_server(Duration::from_secs(3600), |address| {
            let mut idle: VecDeque<_> = (0..4).map(|_| connect(address)).collect();
            for _ in 0..10 {
                idle.push_back(connect(address));
                assert_eq!(read(idle.pop_front().unwrap()), "", "the oldest one is closed");
                assert!(request(connect(address)).ends_with("\r\n\r\nhere"));
                assert_eq!(read(idle.pop_front().unwrap()), "");
                idle.push_back(connect(address));
            }
        });
    }

    #[test]
    fn connection_without_a_complete_request_is_closed() {
        with_server(Duration::from_millis(20), |address| {
            let mut slow = connect(address);
            slow.write_all(b"GET / HTTP/1.1\r\n").unwrap();
            // The kernel resets the connection if the bytes arrive just as the server closes it.
            let end = slow.read(&mut [0]).map_err(|error| error.kind());
            assert!(matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{end:?}");
        });
    }
}
