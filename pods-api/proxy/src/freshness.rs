//! Collects the evidence that agents get newer pods from the API server than from the cache.
//!
//! That the source gets no changes is no such evidence: an API server that fails the source also fails the
//! agents.

use std::time::Duration;

use pods_api_core::apiserver::ResourceVersion;
use pods_api_core::pod::{ClusterFacts, PodFeed, Snapshot};
use tokio::sync::watch::Receiver;
use tokio::time::{sleep, timeout};

use super::AgentProxy;
use super::accounts::Agent;
use super::plan::CacheState;
use super::restart::AgentRun;

/// The cache is stale when a ready API server has turned the source away for this long.
const STALE_DELAY: Duration = Duration::from_secs(15);

/// The time within which a new watch delivers the changes that the cache has missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

impl AgentProxy {
    /// Records that an agent has got pods from the API server, if these can be newer than the cached ones.
    /// The agent is then *ahead*: its lists and watches go to the API server until the cache has caught up.
    ///
    /// `version` is that of a watch event. It is `None` for a list, or if the event's version is unknown.
    pub(super) fn note_pods_from_api_server(
        &self,
        agent: &Agent,
        pods: &Snapshot,
        version: Option<ResourceVersion>,
    ) {
        let ClusterFacts { feed, pods_version, .. } = *self.facts.borrow();
        // While the cache has its own watch at the API server, it gets the same changes as the agent.
        if feed.is_watching() {
            return;
        }
        // When an outage begins, a slow agent still reads events that the cache already has.
        let is_event_cached = version.is_some_and(|version| version.0 <= pods_version);
        if is_event_cached {
            return;
        }

        if !agent.pod.mode.borrow().is_ahead {
            tracing::info!(
                pod_uid = agent.uid.as_str(),
                event_version = version.map(|version| version.0),
                cache_version = pods_version,
                "an agent may have newer pods than the cache, so it lists at the API server until the cache has caught up"
            );
        }

        // Record which run of the agent's container has seen the pods, because a later run has not.
        let run = pods.get(agent.uid.as_str()).map(|pod| AgentRun::current(pod));
        self.accounts.set_ahead(&agent.pod, Some(run.unwrap_or_default()));
    }

    /// Keeps the state of the cache in step with the *source*, which is this server's own watch of pods at
    /// the API server. Never returns.
    ///
    /// If a working API server keeps rejecting the source, marks the cache as stale, so that agents read at
    /// the API server. When the source has caught up, marks the cache as usable. No agent can then have newer
    /// pods than the cache, so none counts as ahead of it any longer.
    pub(super) async fn follow_freshness(&self) {
        let mut facts = self.facts.clone();
        loop {
            // This future never completes, so the `select!` always waits until the source has caught up.
            let become_stale = async {
                self.until_rejected().await;
                tracing::warn!("the cache gets no changes, so agents read their pods from the API server");
                self.cache.send_replace(CacheState::Stale);
                std::future::pending().await
            };
            let attempts = tokio::select! {
                attempts = self.until_caught_up() => attempts,
                never = become_stale => never,
            };

            let previous = self.cache.send_replace(CacheState::Usable);
            if previous == CacheState::Stale {
                tracing::info!("the cache is current again, and serves agents");
            }
            for agent in self.accounts.pods() {
                self.accounts.set_ahead(&agent, None);
            }

            // `attempts` counts the watches that have ended. Nothing changes until the current one ends.
            until(&mut facts, |facts| facts.attempts != attempts).await;
        }
    }

    /// Checks the API server when the source fails, because the agents may be connected to the same one.
    /// Never returns.
    pub(super) async fn check_with_source(&self) {
        let mut facts = self.facts.clone();
        loop {
            until(&mut facts, |facts| !matches!(facts.feed, PodFeed::Current | PodFeed::Connecting)).await;
            self.api_server.suspect();
            for agent in self.accounts.pods() {
                agent.pool.check_soon();
            }
            until(&mut facts, |facts| facts.feed == PodFeed::Current).await;
        }
    }

    /// Waits until a watch of the source has lasted for [`CATCH_UP_TIME`]. Returns the number of attempts
    /// before that watch.
    async fn until_caught_up(&self) -> u64 {
        let mut facts = self.facts.clone();
        loop {
            until(&mut facts, |facts| facts.feed.is_watching()).await;
            let attempts = facts.borrow().attempts;
            let watch_ends = until(&mut facts, |facts| facts.attempts != attempts);
            let has_lasted = timeout(CATCH_UP_TIME, watch_ends).await.is_err();
            if has_lasted {
                return attempts;
            }
        }
    }

    /// Returns when a ready API server has rejected this server's own watch of pods for [`STALE_DELAY`], for
    /// example because a ClusterRole is missing.
    ///
    /// An API server that starts rejects everyone. So the delay begins only after a good health check, and
    /// another attempt to watch must fail after that check.
    async fn until_rejected(&self) {
        let mut facts = self.facts.clone();
        // Two futures wait for the facts at the same time, and each needs a receiver.
        let mut later_facts = self.facts.clone();
        loop {
            until(&mut facts, |facts| facts.feed == PodFeed::Rejected).await;
            let confirm = async {
                self.api_server.check().await;
                self.api_server.until_ready_is(true).await;
                // `attempts` counts the attempts to watch that have ended.
                let attempts = later_facts.borrow().attempts;
                let fails_again = until(&mut later_facts, |facts| facts.attempts != attempts);
                tokio::join!(sleep(STALE_DELAY), fails_again);
            };
            tokio::select! {
                biased;
                // If the rejection ends before it is confirmed, begin again.
                () = until(&mut facts, |facts| facts.feed != PodFeed::Rejected) => {}
                () = confirm => return,
            }
        }
    }
}

/// Returns when a condition holds. If the sender is dropped before that, never returns.
pub(super) async fn until<T>(values: &mut Receiver<T>, holds: impl Fn(&T) -> bool) {
    if values.wait_for(holds).await.is_err() {
        std::future::pending::<()>().await;
    }
}
