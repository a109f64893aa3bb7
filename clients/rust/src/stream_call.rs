//! Calls of the streams that cannot resume, and so begin with all objects each time.

use std::convert::Infallible;

use backon::BackoffBuilder as _;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use crate::Error;
use crate::watch::{LONGEST_RETRY, RETRIES, RETRY_AFTER_REFUSAL};

/// A cache needs only the newest state of each object, so it lets the server skip others.
pub(crate) fn request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("x-pods-api-slow", MetadataValue::from_static("coalesce"));
    request
}

/// Makes one call after the other, with a backoff, and never returns. `failed` gets the reason why each has
/// ended, which is `unimplemented` at a server that lacks the method. `retry` ends a pause.
pub(crate) async fn repeat<C: Future<Output = Result<Infallible, Error>>>(
    call: impl Fn() -> C,
    unimplemented: Error,
    failed: impl Fn(Error),
    retry: &Notify,
) {
    let mut retries = RETRIES.build();
    loop {
        let start = Instant::now();
        let error = match call().await {
            Err(Error::Call(status)) if status.code() == Code::Unimplemented => unimplemented.clone(),
            Err(error) => error,
        };
        if start.elapsed() > LONGEST_RETRY {
            retries = RETRIES.build();
        }
        let pause = retries.next().filter(|_| !error.is_refusal()).unwrap_or(RETRY_AFTER_REFUSAL);
        failed(error);
        let _ = timeout(pause, retry.notified()).await;
    }
}
