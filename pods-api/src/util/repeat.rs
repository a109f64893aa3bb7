//! Repeats a read whose connection closes before any answer, as client-go does.

use http::{Method, Request};
use hyper_util::client::legacy::Error;

/// Sends a request. If it is a GET without a body, and fails on an open connection, sends it once more. `empty` creates
/// the second body.
pub(crate) async fn repeating_reads<B: http_body::Body, T, F: Future<Output = Result<T, Error>>>(
    request: Request<B>,
    empty: fn() -> B,
    send: impl Fn(Request<B>) -> F,
) -> Result<T, Error> {
    let (head, body) = request.into_parts();
    let copy = (head.method == Method::GET && body.is_end_stream()).then(|| head.clone());
    let copy = match (send(Request::from_parts(head, body)).await, copy) {
        (Err(error), Some(copy)) if !error.is_connect() => copy,
        (result, _) => return result,
    };
    send(Request::from_parts(copy, empty())).await
}
