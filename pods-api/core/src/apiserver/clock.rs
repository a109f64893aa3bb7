//! Estimates the API server's clock from the header `Date` of its responses. Any thread can read the
//! estimate.
//!
//! Tokens and creation times are by that clock, and the node's clock can be wrong or be set at any time. So
//! the estimate is the time of the node's boot by the API server's clock, to which [`cluster_time`] adds the
//! time since the boot. It is global, because a process has one cluster, and each of its clients contributes.
//! A proxy can write that header by its own clock, so the estimate can be wrong, too.

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use http::Response;
use jiff::fmt::rfc2822::DateTimeParser;
use kube_client::Client;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::{Connect, Requests};

/// The time of a slower response is too uncertain.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(5);
/// `Date` has whole seconds, so smaller differences between estimates are noise.
const PRECISION_SECONDS: u64 = 2;
/// A little longer than the interval at which a silent watch checks the API server, which also gives an
/// estimate.
///
/// The server requests a response if it has had none for this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(35);

/// Each response that gives an estimate notifies [`keep_current`].
static OBSERVED: Notify = Notify::const_new();

/// In seconds since 1970. `None` before the first response.
static BOOTED_AT: LazyLock<watch::Sender<Option<u64>>> = LazyLock::new(watch::Sender::default);

/// The time at the API server. Without an estimate, the node's time.
pub fn cluster_time() -> SystemTime {
    let booted_at =
        BOOTED_AT.borrow().and_then(|at| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(at)));
    booted_at.and_then(|at| at.checked_add(since_boot())).unwrap_or_else(SystemTime::now)
}

/// By how many seconds the node's clock is ahead of the API server's. `None` without an estimate.
pub fn offset_seconds() -> Option<i64> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let own = now.saturating_sub(since_boot()).as_secs();
    BOOTED_AT.borrow().map(|booted_at| own.cast_signed().saturating_sub_unsigned(booted_at))
}

/// The estimate, which notifies of each change.
pub fn estimates() -> watch::Receiver<Option<u64>> {
    BOOTED_AT.subscribe()
}

/// Uses the estimate of an earlier process of this boot, until the API server answers.
pub fn restore(booted_at: u64) {
    BOOTED_AT.send_if_modified(|known| {
        let is_first = known.is_none();
        if is_first {
            *known = Some(booted_at);
        }
        is_first
    });
}

/// Sends a request whenever the estimate is old. The events of a watch have no `Date`. Never returns.
pub async fn keep_current(connect: Connect<Client>) {
    let ask = || async {
        // The client observes the response. Other requests report the errors.
        if let Ok(requests) = Requests::connect(&connect).await {
            let _ = requests.has_database().await;
        }
    };
    ask_when_silent(&OBSERVED, ask).await;
}

async fn ask_when_silent<F: Future<Output = ()>>(observed: &Notify, ask: impl Fn() -> F) {
    loop {
        if timeout(REFRESH_INTERVAL, observed.notified()).await.is_err() {
            ask().await;
        }
    }
}

/// Updates the estimate with a response that has just arrived.
pub(super) fn observe<B>(response: &Response<B>, round_trip: Duration) {
    let Some(new) = booted_at(response, round_trip, since_boot()) else { return };
    OBSERVED.notify_one();
    BOOTED_AT.send_if_modified(|known| {
        let differs = known.is_none_or(|known| known.abs_diff(new) >= PRECISION_SECONDS);
        if differs {
            *known = Some(new);
        }
        differs
    });
}

/// Returns the time of the boot by the response's `Date`, in seconds since 1970. Ignores a slow response, and
/// an error: that can come from a load balancer, which has a clock of its own.
fn booted_at<B>(response: &Response<B>, round_trip: Duration, since_boot: Duration) -> Option<u64> {
    if !response.status().is_success() || round_trip > MAX_ROUND_TRIP {
        return None;
    }
    let header = response.headers().get(http::header::DATE)?;
    let date = DateTimeParser::new().parse_timestamp(header.as_bytes()).ok()?;
    u64::try_from(date.as_second()).ok()?.checked_sub(since_boot.as_secs())
}

fn since_boot() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn estimate_is_refreshed_unless_other_responses_do_that() {
        let observed = Notify::new();
        let requests = std::cell::Cell::new(0);
        let mut refresh =
            std::pin::pin!(ask_when_silent(&observed, || async { requests.set(requests.get() + 1) }));
        for _ in 0..10 {
            timeout(Duration::from_secs(30), &mut refresh).await.unwrap_err();
            observed.notify_one();
        }
        assert_eq!(requests.get(), 0);
        timeout(10 * REFRESH_INTERVAL + Duration::from_secs(1), refresh).await.unwrap_err();
        assert_eq!(requests.get(), 10);
    }

    #[test]
    fn only_a_prompt_success_gives_an_estimate() {
        let date = "Thu, 01 Jan 1970 00:16:40 GMT";
        for (status, date, seconds, expected) in
            [(200, date, 1, Some(900)), (503, date, 1, None), (200, date, 6, None), (200, "soon", 1, None)]
        {
            let response = Response::builder().status(status).header("date", date).body(()).unwrap();
            assert_eq!(
                booted_at(&response, Duration::from_secs(seconds), Duration::from_secs(100)),
                expected
            );
        }
    }
}
