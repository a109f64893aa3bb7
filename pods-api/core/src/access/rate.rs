//! Rate limits: how often each caller may call.
//!
//! A caller has a token bucket for each class of calls, so that an agent that lists pods too often can still
//! check the server's health. A call takes one token, which is one atomic operation.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use governor::clock::Clock as _;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter};

use super::resource::Scope;

/// The calls that one rate limit counts together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateClass {
    /// ListPods and GetPod.
    Pods,
    /// Lookup. It reads one pod, so a caller can make many calls at once.
    Lookups,
    /// WatchPods. Opening a watch costs as much as a list.
    Watches,
    /// All other gRPC calls.
    Others,
    /// Lists of the Kubernetes API.
    HttpLists,
    /// All requests of the Kubernetes API but lists and watches.
    HttpGets,
    /// The calls that need no rule, if no rule admits the caller. Its share can also be that of admitted
    /// processes, such as those of another user in the same pod.
    Unadmitted,
}

/// Lookups a second and in a burst, unless the operator sets a rate. A tracer on a dense node looks up the
/// 11,000 cgroups of its pods when it starts, and then 2,000 keys a second.
const DEFAULT_LOOKUPS: [NonZeroU32; 2] = [NonZeroU32::new(2500).unwrap(), NonZeroU32::new(12_000).unwrap()];
/// How many lookups a caller may make at once if the operator has set a rate.
const LOOKUPS_AT_ONCE: NonZeroU32 = NonZeroU32::new(1000).unwrap();

/// The least limits of the Kubernetes API: requests a second, and in a burst. The API server has no limit for
/// a client, so many clients do not retry. A log shipper gets the pod of each log file when it starts, and
/// SPIRE lists all pods twice a second for each pod that starts.
const HTTP_LISTS: [NonZeroU32; 2] = [NonZeroU32::new(250).unwrap(), NonZeroU32::new(1000).unwrap()];
const HTTP_GETS: [NonZeroU32; 2] = [NonZeroU32::new(1000).unwrap(), NonZeroU32::new(2000).unwrap()];

/// The configuration of the rate limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateConfig {
    /// Whether each caller has its own bucket for [`RateClass::Pods`]. For the other classes it always has.
    pub scope: Scope,
    /// Tokens that are added to each bucket per second. Those of the Kubernetes API can get more.
    pub per_second: NonZeroU32,
    /// Tokens in a full bucket for [`RateClass::Pods`].
    pub burst: NonZeroU32,
}

/// The caller has called too often. The message begins with that of the kubelet, which clients compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("rejected by rate limit: at most {per_second} {} a second, and {burst} in a burst", .class.description())]
pub struct RateLimited {
    class: RateClass,
    per_second: NonZeroU32,
    burst: NonZeroU32,
    /// The time until the next token.
    pub retry_after: Duration,
}

/// Creates the buckets of callers.
#[derive(Debug)]
pub(super) struct RateLimits {
    config: RateConfig,
    /// Whether [`DEFAULT_LOOKUPS`] applies.
    pub(super) is_default_rate: bool,
    /// How many watches a caller may open at once: as many as it may have open.
    watches: NonZeroU32,
    /// The bucket for [`RateClass::Pods`] that all callers share with [`Scope::Server`].
    shared: Bucket,
}

/// The buckets of one caller.
#[derive(Debug)]
pub(super) struct CallerBuckets {
    /// By [`RateClass`].
    buckets: [Bucket; 7],
}

#[derive(Debug, Clone)]
struct Bucket {
    per_second: NonZeroU32,
    tokens: Arc<DefaultDirectRateLimiter>,
}

impl RateClass {
    /// The calls, for messages to callers.
    fn description(self) -> &'static str {
        match self {
            Self::Pods => "lists and gets",
            Self::Lookups => "lookups",
            Self::Watches => "new watches",
            Self::Others | Self::Unadmitted => "other calls",
            Self::HttpLists => "lists",
            Self::HttpGets => "gets",
        }
    }
}

impl Default for RateConfig {
    fn default() -> Self {
        const {
            Self {
                scope: Scope::Peer,
                per_second: NonZeroU32::new(100).unwrap(),
                burst: NonZeroU32::new(10).unwrap(),
            }
        }
    }
}

impl RateLimits {
    pub(super) fn new(config: RateConfig, watches: usize) -> Self {
        let watches = u32::try_from(watches).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX);
        Self { config, is_default_rate: false, watches, shared: bucket(config.per_second, config.burst) }
    }

    /// Creates full buckets for a caller.
    pub(super) fn of_caller(&self) -> CallerBuckets {
        let RateConfig { scope, per_second, burst } = self.config;
        // A bucket with these limits, or with the configured ones where those are higher.
        let at_least = |[rate, at_once]: [NonZeroU32; 2]| bucket(rate.max(per_second), at_once.max(burst));

        let pods = match scope {
            Scope::Peer => bucket(per_second, burst),
            Scope::Server => self.shared.clone(),
        };
        let lookup_limits =
            if self.is_default_rate { DEFAULT_LOOKUPS } else { [per_second, LOOKUPS_AT_ONCE] };
        let lookups = at_least(lookup_limits);
        let watches = bucket(per_second, self.watches.max(burst));
        // A client of the reflection service requests a dozen files at once.
        let other_burst = per_second.max(burst);
        let others = bucket(per_second, other_burst);
        let http_lists = at_least(HTTP_LISTS);
        let http_gets = at_least(HTTP_GETS);
        let unadmitted = bucket(per_second, other_burst);

        // The order is that of the variants of `RateClass`.
        CallerBuckets { buckets: [pods, lookups, watches, others, http_lists, http_gets, unadmitted] }
    }
}

impl CallerBuckets {
    /// Takes a token.
    pub(super) fn take(&self, class: RateClass) -> Result<(), RateLimited> {
        let Bucket { per_second, tokens } = &self.buckets[class as usize];
        tokens.check().map_err(|not_until| RateLimited {
            class,
            per_second: *per_second,
            burst: not_until.quota().burst_size(),
            retry_after: not_until.wait_time_from(tokens.clock().now()),
        })
    }
}

fn bucket(per_second: NonZeroU32, burst: NonZeroU32) -> Bucket {
    let tokens = Arc::new(RateLimiter::direct(Quota::per_second(per_second).allow_burst(burst)));
    Bucket { per_second, tokens }
}

#[cfg(test)]
mod tests {
    use super::super::peer::PeerKey;
    use super::super::resource::ResourceLimits;
    use super::super::shares::{Share, Shares};
    use super::*;

    fn shares(scope: Scope, per_second: u32, burst: u32) -> Shares {
        let tokens = |count| NonZeroU32::new(count).unwrap();
        let rates = RateConfig { scope, per_second: tokens(per_second), burst: tokens(burst) };
        Shares::new(ResourceLimits::default(), rates)
    }

    fn peer(uid: u32) -> PeerKey {
        PeerKey::User(uid)
    }

    fn drain(share: &Share, class: RateClass) -> usize {
        (0..10_000).take_while(|_| share.take_token(class).is_ok()).count()
    }

    #[test]
    fn calls_beyond_the_burst_are_rejected_with_a_delay() {
        let share = shares(Scope::Peer, 1, 10).of(&peer(1));
        assert_eq!(drain(&share, RateClass::Pods), 10);
        let limited = share.take_token(RateClass::Pods).unwrap_err();
        let delay = limited.retry_after;
        assert!(!delay.is_zero() && delay <= Duration::from_secs(1), "{delay:?}");
        let message = "rejected by rate limit: at most 1 lists and gets a second, and 10 in a burst";
        assert_eq!(limited.to_string(), message);
    }

    #[test]
    fn each_peer_has_its_own_bucket() {
        let shares = shares(Scope::Peer, 1, 3);
        assert_eq!(drain(&shares.of(&peer(1)), RateClass::Pods), 3);
        assert_eq!(
            drain(&shares.of(&peer(1)), RateClass::Pods),
            0,
            "a second connection has the same bucket"
        );
        assert_eq!(drain(&shares.of(&peer(2)), RateClass::Pods), 3);
    }

    #[test]
    fn with_server_scope_all_peers_share_a_bucket() {
        let shares = shares(Scope::Server, 1, 3);
        assert_eq!(drain(&shares.of(&peer(1)), RateClass::Pods), 3);
        assert_eq!(drain(&shares.of(&peer(2)), RateClass::Pods), 0);
        assert_eq!(drain(&shares.of(&peer(2)), RateClass::Others), 3, "only calls for pods");
    }

    #[test]
    fn each_kind_of_call_has_its_own_bucket() {
        let share = shares(Scope::Peer, 1, 3).of(&peer(1));
        assert_eq!(drain(&share, RateClass::Pods), 3);
        assert_eq!(drain(&share, RateClass::Others), 3);
        assert_eq!(drain(&share, RateClass::Watches), 1024, "as many as a caller may have open");
        assert_eq!(drain(&share, RateClass::Lookups), 1000, "one for each process of a node");
    }

    #[test]
    fn kubernetes_api_has_higher_limits_of_its_own() {
        let share = shares(Scope::Server, 1, 3).of(&peer(1));
        for (class, limit) in [
            (RateClass::HttpLists, "250 lists a second, and 1000 in a burst"),
            (RateClass::HttpGets, "1000 gets a second, and 2000 in a burst"),
        ] {
            let limited = (0..1_000_000).find_map(|_| share.take_token(class).err()).unwrap();
            assert!(limited.to_string().ends_with(limit), "{limited}");
        }
        assert_eq!(drain(&share, RateClass::Pods), 3);
        let raised = shares(Scope::Peer, 1, 10_000).of(&peer(1));
        assert_eq!(drain(&raised, RateClass::HttpLists), 10_000, "the flags can raise them");
    }
}
