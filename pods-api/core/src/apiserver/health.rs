//! Classifies the answers of the API server. No I/O.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, Request, Response, StatusCode, header};
use tokio::time::{Instant, timeout};

/// How long the API server can take for a health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CHECK_BYTES: usize = 64 << 10;

/// If the API server refuses to say for this long whether it is ready, it counts as ready.
const MAX_REFUSAL: Duration = Duration::from_secs(30);

/// An outage begins when the API server has not been ready for this long, and ends when it has been ready for
/// [`RECOVERY_DELAY`]. So one that comes and goes does not make agents list their pods again each time.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);
const RECOVERY_DELAY: Duration = Duration::from_secs(10);

/// The longest delay that a server can request with `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

/// What the status of a response says about the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseClass {
    Answered,
    /// It rejects the credentials, or denies the permission. An API server that starts does that to everyone.
    Denied,
    /// It is overloaded, even if its [`Health`] is good.
    Throttled,
    Failed,
}

/// The result of a health check. Flow control exempts these checks, so they say nothing about an overload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Health {
    #[default]
    Ready,
    /// It answers only from its caches, and its watches are silent.
    WithoutDatabase,
    /// It may not have read its roles yet.
    Starting,
    /// It does not answer, or only its load balancer does.
    Unreachable,
}

/// The result of the health checks so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Availability {
    pub health: Health,
    pub is_outage: bool,
    pub last_unreachable: Option<Instant>,
    /// Since when the checks contradict `is_outage`.
    changing_since: Option<Instant>,
    /// Since when the API server refuses the checks.
    refused_since: Option<Instant>,
}

impl ResponseClass {
    pub fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            401 | 403 => Self::Denied,
            429 => Self::Throttled,
            500.. => Self::Failed,
            _ => Self::Answered,
        }
    }
}

/// The delay that a response asks for.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

impl Health {
    /// Sends a health check with `send`. Returns the status of the response and the health that it shows.
    pub async fn check(
        send: impl AsyncFnOnce(Request<()>) -> Option<Response<Body>>,
    ) -> Option<(ResponseClass, Self)> {
        let request = Request::get("/readyz").header(header::USER_AGENT, super::USER_AGENT).body(()).ok()?;
        let check = async {
            let response = send(request).await?;
            Self::read(response).await
        };
        timeout(CHECK_TIMEOUT, check).await.ok()?
    }

    /// The body lists checks, such as `[-]etcd failed: reason withheld`. Only those that affect reads count.
    pub(super) async fn read(response: Response<Body>) -> Option<(ResponseClass, Self)> {
        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), MAX_CHECK_BYTES).await.ok()?;
        let has_failed = |check: &str| String::from_utf8_lossy(&body).contains(&format!("[-]{check}"));
        let health = match status.as_u16() {
            501.. => Self::Unreachable,
            401 | 403 => Self::Starting,
            _ if has_failed("informer-sync") || has_failed("poststarthook") => Self::Starting,
            // `etcd-override-0` is another database, usually that of events.
            _ if has_failed("etcd ") || has_failed("etcd-readiness ") => Self::WithoutDatabase,
            _ => Self::Ready,
        };
        Some((ResponseClass::of(status), health))
    }

    pub fn problem(self) -> Option<String> {
        let state = match self {
            Self::Ready => return None,
            Self::WithoutDatabase => "cannot read its database, etcd",
            Self::Starting => "is not ready",
            Self::Unreachable => "is unreachable",
        };
        Some(format!("the API server {state}; where it cannot answer, agents get what pods-api has saved"))
    }
}

impl Availability {
    /// Records the result of a health check, which is `None` if there was no answer.
    pub fn record(&mut self, check: Option<(ResponseClass, Health)>, now: Instant) {
        let (verdict, health) = check.unwrap_or((ResponseClass::Failed, Health::Unreachable));
        if health == Health::Unreachable {
            self.last_unreachable = Some(now);
        }

        self.refused_since = match verdict {
            ResponseClass::Denied => Some(self.refused_since.unwrap_or(now)),
            _ => None,
        };
        let is_refusal_lasting = self.refused_since.is_some_and(|since| now >= since + MAX_REFUSAL);
        self.health = if is_refusal_lasting { Health::Ready } else { health };

        self.update_outage(now);
    }

    /// Begins or ends the outage, once the health has called for that for long enough.
    fn update_outage(&mut self, now: Instant) {
        let looks_like_outage = self.health != Health::Ready;
        if looks_like_outage == self.is_outage {
            self.changing_since = None;
            return;
        }

        let since = *self.changing_since.get_or_insert(now);
        let delay = if self.is_outage { RECOVERY_DELAY } else { OUTAGE_DELAY };
        if now >= since + delay {
            self.is_outage = looks_like_outage;
            self.changing_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Health::*;
    use super::*;

    #[tokio::test]
    async fn only_checks_that_affect_reads_count_and_an_outage_needs_time() {
        let (mut availability, start) = (Availability::default(), Instant::now());
        for (second, status, text, expected) in [
            (0, 502, "", (Unreachable, false)),
            (1, 403, "", (Starting, false)),
            (30, 403, "", (Starting, true)),
            (31, 403, "", (Ready, true)),
            (32, 500, "[-]etcd failed\n[-]informer-sync failed", (Starting, true)),
            (33, 500, "[-]etcd failed\n[+]informer-sync ok", (WithoutDatabase, true)),
            (34, 500, "[+]etcd ok\n[-]shutdown failed", (Ready, true)),
            (34, 500, "[-]etcd-readiness failed", (WithoutDatabase, true)),
            (34, 500, "[-]etcd-override-0 failed\n[-]etcd-override-readiness-0 failed", (Ready, true)),
            (35, 401, "", (Starting, true)),
            (36, 200, "ok", (Ready, true)),
            (45, 200, "ok", (Ready, true)),
            (46, 200, "ok", (Ready, false)),
        ] {
            let response = Response::builder().status(status).body(text.into()).unwrap();
            availability.record(Health::read(response).await, start + Duration::from_secs(second));
            assert_eq!((availability.health, availability.is_outage), expected, "at {second} s");
        }
    }

    #[test]
    fn retry_after_has_a_limit() {
        let delay =
            |text: &str| retry_after(&HeaderMap::from_iter([(header::RETRY_AFTER, text.parse().unwrap())]));
        assert_eq!(
            ["7", "99999", "soon"].map(delay),
            [Some(Duration::from_secs(7)), Some(MAX_RETRY_AFTER), None]
        );
    }
}
