//! Bodies of the responses to agents.

use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use http::Response;
use http_body::Body as _;

/// A body up to this size waits for its end before any of the response is sent.
const SMALL_BYTES: usize = 16 << 10;

/// Waits for a small body, so that one write sends it with the head.
pub(super) async fn in_one_piece(response: Response<Body>) -> Response<Body> {
    let is_small =
        response.size_hint().exact().is_some_and(|bytes| (1..=SMALL_BYTES as u64).contains(&bytes));
    if !is_small {
        return response;
    }
    let (head, body) = response.into_parts();
    match read_up_to(body, SMALL_BYTES).await {
        Ok(whole) => Response::from_parts(head, Body::from(whole)),
        Err(unread) => Response::from_parts(head, unread),
    }
}

/// Reads a whole body. If it is longer than `limit` or fails, returns as the error a body that yields the
/// same bytes and the same failure.
pub(super) async fn read_up_to(body: Body, limit: usize) -> Result<Vec<u8>, Body> {
    let mut rest = body.into_data_stream();
    let mut start = Vec::new();
    while let Some(piece) = rest.next().await {
        match piece {
            Ok(piece) if start.len() + piece.len() <= limit => start.extend_from_slice(&piece),
            last => return Err(Body::from_stream(stream::iter([Ok(start.into()), last]).chain(rest))),
        }
    }
    Ok(start)
}
