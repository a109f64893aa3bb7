//! One exchange in HTTP/2, for HTTP and gRPC probes. The caller limits the bytes of the stream.

use bytes::Bytes;
use h2::client::ResponseFuture;
use http::Request;
use http::header::{CONNECTION, CONTENT_LENGTH};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::InspectReader;

use super::connection::{ExchangeError, MAX_BODY_BYTES, MAX_BYTES, ProbeResponse};

/// The position of the type in the header of a frame.
const TYPE_OFFSET: usize = 3;
const SETTINGS: u8 = 0x4;

/// Sends a request, and reads the response.
pub(super) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), ExchangeError> {
    // Keep the first bytes that the server sends, up to the type of its first frame.
    let mut first_bytes = Vec::<u8>::new();
    let stream = InspectReader::new(stream, |bytes| {
        let missing = TYPE_OFFSET + 1 - first_bytes.len();
        first_bytes.extend(bytes.iter().take(missing));
    });
    converse(stream, request, response).await?;

    // Go requires the server's preface (RFC 9113, section 3.4), and h2 does not.
    let has_preface = first_bytes.get(TYPE_OFFSET) == Some(&SETTINGS);
    if !has_preface {
        // Go would not have got as far as the status.
        response.status = None;
        return Err(ExchangeError::Malformed);
    }
    Ok(())
}

/// Makes the handshake and sends the request. Then drives the connection while it reads the response.
async fn converse(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), h2::Error> {
    let mut client = h2::client::Builder::new();
    client.enable_push(false).max_header_list_size(MAX_BYTES);
    let (mut sender, connection) = client.handshake(stream).await?;

    let (mut head, message) = request.into_parts();
    head.headers.remove(CONNECTION);
    head.headers.remove(CONTENT_LENGTH);
    let ends_with_head = message.is_empty();
    let (answer, mut body) = sender.send_request(Request::from_parts(head, ()), ends_with_head)?;
    if !ends_with_head {
        body.send_data(message, true)?;
    }

    let mut reading = std::pin::pin!(read(answer, response));
    tokio::select! {
        result = &mut reading => result,
        // If the connection ends first, the stream still has what has arrived, or else the error.
        _ = connection => reading.await,
    }
}

async fn read(answer: ResponseFuture, response: &mut ProbeResponse) -> Result<(), h2::Error> {
    let (head, mut body) = answer.await?.into_parts();
    response.status = Some(head.status.as_u16());
    response.headers = head.headers;
    while let Some(data) = body.data().await {
        response.body.extend_from_slice(&data?);
        if response.body.len() >= MAX_BODY_BYTES {
            return Ok(());
        }
    }
    response.trailers = body.trailers().await?.unwrap_or_default();
    Ok(())
}
