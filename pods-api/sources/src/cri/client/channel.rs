//! The HTTP/2 connection to a runtime, as a transport for tonic's clients.
//!
//! tonic's own channel passes a call through three tasks, and sends its headers and its message in two
//! writes. A short pod causes a dozen calls, each with cold CPU caches. This one sends a call in one write.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use h2::RecvStream;
use h2::client::SendRequest;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body::Frame;
use http_body_util::BodyExt as _;
use tokio::net::UnixStream;
use tower::BoxError;

/// A list of all containers then needs few window updates.
const WINDOW_BYTES: u32 = 4 << 20;

/// One connection, which does not reconnect. It closes with the last clone and the last response.
#[derive(Debug, Clone)]
pub(in crate::cri) struct Channel(SendRequest<Bytes>);

/// The body of a response.
pub(in crate::cri) struct ResponseBody(RecvStream);

impl Channel {
    pub(super) async fn open(stream: UnixStream) -> Result<Self, h2::Error> {
        let (sender, connection) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(2 * WINDOW_BYTES)
            .handshake(stream)
            .await?;
        // Each call gets the error of the connection.
        tokio::spawn(connection);
        Ok(Self(sender))
    }
}

impl tower::Service<Request<tonic::body::Body>> for Channel {
    type Response = Response<ResponseBody>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    /// The request must have one message.
    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let sender = self.0.clone();
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let mut uri = head.uri.into_parts();
            uri.scheme = Some(Scheme::HTTP);
            // Some servers reject the path of a socket as the authority.
            uri.authority = Some(Authority::from_static("localhost"));
            head.uri = Uri::from_parts(uri)?;

            // With the whole message at hand, the headers and the message leave in one write.
            let message = body.collect().await?.to_bytes();
            let mut sender = sender.ready().await?;
            let (response, mut stream) = sender.send_request(Request::from_parts(head, ()), false)?;
            stream.send_data(message, true)?;
            Ok(response.await?.map(ResponseBody))
        })
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if let Some(data) = ready!(self.0.poll_data(context)) {
            let data = data?;
            // This fails only after the end of the stream.
            let _ = self.0.flow_control().release_capacity(data.len());
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }

        // The data has ended, so only trailers can follow.
        match ready!(self.0.poll_trailers(context))? {
            Some(trailers) => Poll::Ready(Some(Ok(Frame::trailers(trailers)))),
            None => Poll::Ready(None),
        }
    }
}
