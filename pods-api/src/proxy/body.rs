//! Bodies of the responses to agents.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::Response;
use http_body::{Body as _, Frame, SizeHint};

use super::account::{Account, AnswerPlace};

/// A body up to this size waits for its end before any of the response is sent.
const SMALL_BYTES: usize = 16 << 10;

/// Counts the bytes of a body in the traffic of an account.
pub(super) struct CountedBody {
    pub(super) body: Body,
    pub(super) account: Arc<Account>,
    pub(super) place: AnswerPlace,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(data) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            self.account.count_bytes(self.place, data.len());
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Waits for a small body, so that one write sends it with the head.
pub(super) async fn in_one_piece(response: Response<Body>) -> Response<Body> {
    if !response.size_hint().exact().is_some_and(|bytes| (1..=SMALL_BYTES as u64).contains(&bytes)) {
        return response;
    }
    let (head, body) = response.into_parts();
    Response::from_parts(head, read_up_to(body, SMALL_BYTES).await.map_or_else(|unread| unread, Body::from))
}

/// Reads a whole body. If it is longer than `limit` or fails, returns a body that does the same.
pub(super) async fn read_up_to(body: Body, limit: usize) -> Result<Vec<u8>, Body> {
    let (mut rest, mut start) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = rest.next().await {
        match piece {
            Ok(piece) if start.len() + piece.len() <= limit => start.extend_from_slice(&piece),
            last => return Err(Body::from_stream(stream::iter([Ok(start.into()), last]).chain(rest))),
        }
    }
    Ok(start)
}
