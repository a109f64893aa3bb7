//! Concludes from the answer to `/readyz` how the API server is.

use std::time::Duration;

use axum::body::Body;
use http::{Request, Response, header};
use tokio::time::Instant;

/// The API server never queues requests for this path.
pub(super) const CHECK_PATH: &str = "/readyz";
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CHECK_BYTES: usize = 64 << 10;

/// If the API server refuses to say for this long whether it is ready, it counts as ready.
const MAX_REFUSAL: Duration = Duration::from_secs(30);

/// How the API server is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ApiServerHealth {
    #[default]
    Ready,
    /// It answers only from its caches.
    WithoutDatabase,
    /// It may not have read its roles yet, and denies everything until then.
    Starting,
    /// It does not answer, or only its load balancer does.
    Away,
}

/// Knows since when the API server refuses to say whether it is ready.
#[derive(Default)]
pub(super) struct StartClock(Option<Instant>);

impl ApiServerHealth {
    pub(super) fn problem(self) -> Option<String> {
        let state = match self {
            Self::Ready => return None,
            Self::WithoutDatabase => "cannot read its database, etcd",
            Self::Starting => "is not ready",
            Self::Away => "is unreachable",
        };
        Some(format!("the API server {state}; where it cannot answer, agents get what pods-api has saved"))
    }
}

impl StartClock {
    /// `answer` is the status and the body. The body lists checks, such as `[-]etcd failed: reason withheld`.
    pub(super) fn judge(&mut self, answer: Option<(u16, String)>, now: Instant) -> ApiServerHealth {
        let refused_since = self.0.take().unwrap_or(now);
        match answer {
            None | Some((501.., _)) => ApiServerHealth::Away,
            Some((401 | 403, _)) => {
                self.0 = Some(refused_since);
                if now < refused_since + MAX_REFUSAL {
                    ApiServerHealth::Starting
                } else {
                    ApiServerHealth::Ready
                }
            }
            Some((_, text)) if text.contains("[-]informer-sync") || text.contains("[-]poststarthook") => {
                ApiServerHealth::Starting
            }
            Some((_, text)) if text.contains("[-]etcd") => ApiServerHealth::WithoutDatabase,
            Some(_) => ApiServerHealth::Ready,
        }
    }
}

pub(super) fn request() -> Request<()> {
    Request::get(CHECK_PATH)
        .header(header::USER_AGENT, super::USER_AGENT)
        .body(())
        .expect("the path is valid")
}

/// Returns the status and the body of an answer.
pub(super) async fn read(response: Response<Body>) -> Option<(u16, String)> {
    let status = response.status().as_u16();
    let text = axum::body::to_bytes(response.into_body(), MAX_CHECK_BYTES).await.ok()?;
    Some((status, String::from_utf8_lossy(&text).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::ApiServerHealth::*;
    use super::*;

    #[test]
    fn only_checks_that_affect_reads_count() {
        let (mut clock, start) = (StartClock::default(), Instant::now());
        for (second, status, text, expected) in [
            (0, 502, "", Away),
            (1, 403, "", Starting),
            (30, 403, "", Starting),
            (31, 403, "", Ready),
            (32, 500, "[-]etcd failed\n[-]informer-sync failed", Starting),
            (33, 500, "[-]etcd failed\n[+]informer-sync ok", WithoutDatabase),
            (34, 500, "[+]etcd ok\n[-]shutdown failed", Ready),
            (35, 401, "", Starting),
            (36, 200, "ok", Ready),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(clock.judge(Some((status, text.to_owned())), now), expected, "at {second} s");
        }
    }
}
