//! Decides whether the API server, and the cache, can serve the pods of agents.
//!
//! A change makes agents list their pods again. So each state begins and ends only when its cause has lasted a while.

use std::time::Duration;

use tokio::sync::watch::{Receiver, Sender};
use tokio::time::timeout;

use super::AgentProxy;
use super::health::ApiServerHealth;
use super::link::{ApiServerLink, CheckResult};

/// An outage begins when the API server has not been ready for this long.
const OUTAGE_DELAY: Duration = Duration::from_secs(5);

/// The cache is stale when it has got no changes from a ready API server for this long. After an outage, the source
/// reconnects sooner, so that the agents of all nodes do not go to the API server when it has just come back.
const STALE_DELAY: Duration = Duration::from_secs(15);

/// Both states end when their cause has been gone for this long.
pub(super) const RECOVERY_DELAY: Duration = Duration::from_secs(10);

/// What cannot serve.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Availability {
    pub(super) is_outage: bool,
    pub(super) is_cache_stale: bool,
}

/// Keeps the availability of the proxy current. Never returns.
pub(super) async fn follow(proxy: &AgentProxy) {
    tokio::join!(follow_outages(&proxy.availability, &proxy.link), follow_cache(proxy));
}

async fn follow_outages(state: &Sender<Availability>, link: &ApiServerLink) {
    let mut checks = link.checks();
    loop {
        until_lasting(&mut checks, |check| !check.is_ready(), OUTAGE_DELAY).await;
        state.send_modify(|state| state.is_outage = true);
        until_lasting(&mut checks, CheckResult::is_ready, RECOVERY_DELAY).await;
        state.send_modify(|state| state.is_outage = false);
    }
}

async fn follow_cache(proxy: &AgentProxy) {
    let (state, link, mut facts) = (&proxy.availability, &proxy.link, proxy.facts.clone());
    loop {
        until(&mut facts, |facts| facts.is_behind).await;
        link.doubt();
        // The agents may be connected to the same API server as the source.
        proxy.accounts.check_connections();
        tokio::select! {
            () = until(&mut facts, |facts| !facts.is_behind) => continue,
            () = until_surely_ready(link) => {}
        }
        tracing::warn!("the cache gets no changes, so agents read their pods from the API server");
        state.send_modify(|state| state.is_cache_stale = true);
        until_lasting(&mut facts, |facts| !facts.is_behind, RECOVERY_DELAY).await;
        tracing::info!("the cache is current again, and serves agents");
        state.send_modify(|state| state.is_cache_stale = false);
    }
}

async fn until_surely_ready(link: &ApiServerLink) {
    loop {
        until_lasting(&mut link.checks(), CheckResult::is_ready, STALE_DELAY).await;
        if link.check().await == ApiServerHealth::Ready {
            return;
        }
    }
}

/// Returns when a condition has held for `duration` without a break.
async fn until_lasting<T>(values: &mut Receiver<T>, holds: fn(&T) -> bool, duration: Duration) {
    loop {
        until(values, holds).await;
        if timeout(duration, until(values, |value| !holds(value))).await.is_err() {
            return;
        }
    }
}

/// Returns when a condition holds. If the sender is dropped before that, never returns.
pub(super) async fn until<T>(values: &mut Receiver<T>, holds: impl Fn(&T) -> bool) {
    if values.wait_for(holds).await.is_err() {
        std::future::pending::<()>().await;
    }
}
