//! Explains why a client cannot complete the TLS handshake. Runs on the thread `http`.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::rustls::{AlertDescription, Error};

use super::client_socket::ClientSocket;

/// The response to a request without TLS.
const NEEDS_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nthis port needs TLS; use https://\n";

/// How much of a request without TLS the server reads and drops.
const MAX_PLAIN_BYTES: u64 = 16 << 10;

/// Whether the client begins with a letter, as an HTTP method does. A TLS handshake begins with the byte 22.
pub(super) async fn is_plain_http(socket: &TcpStream) -> bool {
    let mut first = [0];
    socket.peek(&mut first).await.is_ok() && first[0].is_ascii_uppercase()
}

/// Tells the client to use TLS.
pub(super) async fn reject_plain_http(socket: &mut ClientSocket) -> io::Result<()> {
    socket.write_all(NEEDS_TLS).await?;
    socket.shutdown().await?;
    // Closing a socket with unread bytes resets the connection, and the client can lose the response.
    tokio::io::copy(&mut socket.take(MAX_PLAIN_BYTES), &mut tokio::io::sink()).await?;
    Ok(())
}

/// Whether a handshake has failed because the client does not trust the server's certificate.
pub(super) fn rejects_certificate(error: &io::Error) -> bool {
    use AlertDescription::{BadCertificate, CertificateExpired, CertificateUnknown, DecryptError, UnknownCA};
    let Some(Error::AlertReceived(alert)) = error.get_ref().and_then(|error| error.downcast_ref()) else {
        return false;
    };
    // `DecryptError` means a wrong signature: the client trusts another authority with the same name.
    matches!(alert, BadCertificate | CertificateExpired | CertificateUnknown | DecryptError | UnknownCA)
}
