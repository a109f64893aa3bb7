//! How much each caller uses of the server's limited resources.
//!
//! Each resource has a limit for all callers together, and a lower one for each caller. Code that serves a
//! caller takes what it needs from the caller's [`Share`], and returns it by dropping the [`Taken`]. So a
//! caller that has used up its share does not affect the others. One answer can exceed a share, so each
//! caller counts with at most its share in the total. A connection looks up the share once, under a lock.
//! Taking and returning are atomic additions.

mod pace;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use pods_api_process::lock;

use self::pace::Pace;
pub use self::pace::{IdleCount, UnreadPart};
use super::peer::PeerKey;
use super::rate::{CallerBuckets, RateClass, RateConfig, RateLimited, RateLimits};
use super::resource::{Exhausted, Resource, ResourceLimits, Scope};

/// From this number of shares on, a new caller evicts the share of one that has no connection. Until then the
/// shares stay, so that a caller cannot reset its rate limit by connecting again.
const MAX_REMEMBERED: usize = 4096;

/// The shares of all callers.
#[derive(Debug)]
pub struct Shares {
    totals: Arc<Totals>,
    rates: RateLimits,
    /// Workers lock it when they accept a connection.
    known: Mutex<KnownShares>,
}

#[derive(Debug, Default)]
struct KnownShares {
    /// The share of each caller, and the value of `uses` when the caller last connected.
    shares: HashMap<PeerKey, (Arc<Share>, u64)>,
    /// Counts the accepted connections.
    uses: u64,
}

/// What all callers together use, and the limits. All accesses are relaxed, because the values are
/// independent of each other.
#[derive(Debug)]
struct Totals {
    /// The limits for all callers together.
    server_limits: [usize; Resource::ALL.len()],
    /// The limits for each caller.
    caller_limits: [usize; Resource::ALL.len()],
    /// The sum of what the callers use, each up to its limit.
    held: [AtomicUsize; Resource::ALL.len()],
    /// How often each limit was reached, by [`Scope`].
    times_exhausted: [[AtomicU64; 2]; Resource::ALL.len()],
}

/// What one caller uses, and its rate limits.
#[derive(Debug)]
pub struct Share {
    totals: Arc<Totals>,
    held: [AtomicUsize; Resource::ALL.len()],
    buckets: CallerBuckets,
    /// See [`Share::take_turn`].
    turn: tokio::sync::Mutex<()>,
    pace: Pace,
}

/// An amount of a resource, taken from a share. Dropping it returns the amount.
#[derive(Debug)]
pub struct Taken {
    share: Arc<Share>,
    resource: Resource,
    amount: usize,
}

/// The limit of one resource for all callers together, for a use that belongs to no single caller.
#[derive(Debug)]
pub(crate) struct CommonLimit {
    totals: Arc<Totals>,
    resource: Resource,
}

impl Shares {
    /// Creates the shares with these limits.
    pub fn new(limits: ResourceLimits, rates: RateConfig) -> Self {
        Self::with_forwarded_streams(limits, rates, usize::MAX)
    }

    /// As [`Shares::new`], with at most this number of [`Resource::ForwardedStreams`].
    pub fn with_forwarded_streams(limits: ResourceLimits, rates: RateConfig, streams: usize) -> Self {
        let totals = Totals::new(limits, streams);
        let rates = RateLimits::new(rates, totals.caller_limits[Resource::Watches as usize]);
        Self { totals: Arc::new(totals), rates, known: Mutex::default() }
    }

    /// Sets whether the rate is the default, and not the operator's choice. Then lookups have a higher one.
    pub fn with_default_rate(mut self, is_default: bool) -> Self {
        self.rates.is_default_rate = is_default;
        self
    }

    /// Returns the share of a caller. Creates it if the caller is new.
    pub fn of(&self, caller: &PeerKey) -> Arc<Share> {
        let mut known = lock(&self.known);
        known.uses += 1;
        let now = known.uses;
        if let Some((share, used)) = known.shares.get_mut(caller) {
            *used = now;
            return share.clone();
        }
        if known.shares.len() >= MAX_REMEMBERED {
            known.evict_one();
        }
        let share = Arc::new(Share::new(self.totals.clone(), self.rates.of_caller()));
        known.shares.insert(caller.clone(), (share.clone(), now));
        share
    }

    /// How many connections can be open: those of admitted callers, and those of refused ones.
    pub fn max_open_connections(&self) -> usize {
        let kinds = [Resource::Connections, Resource::UnadmittedConnections, Resource::Rejections];
        kinds.iter().fold(0, |sum, kind| sum.saturating_add(self.totals.server_limits[*kind as usize]))
    }

    /// How much of a resource all callers together use, each up to its share.
    pub fn held(&self, resource: Resource) -> usize {
        self.totals.held[resource as usize].load(Ordering::Relaxed)
    }

    /// Returns the limit of a resource for all callers together.
    pub(crate) fn common_limit(&self, resource: Resource) -> CommonLimit {
        CommonLimit { totals: self.totals.clone(), resource }
    }

    /// How often the limit of a resource was reached.
    pub fn times_exhausted(&self, resource: Resource, scope: Scope) -> u64 {
        self.totals.times_exhausted[resource as usize][scope as usize].load(Ordering::Relaxed)
    }
}

impl Default for Shares {
    fn default() -> Self {
        Self::new(ResourceLimits::default(), RateConfig::default())
    }
}

impl CommonLimit {
    pub(crate) fn bound(&self) -> usize {
        self.totals.server_limits[self.resource as usize]
    }

    /// The part of the limit that one caller can use.
    pub(crate) fn share(&self) -> usize {
        self.totals.caller_limits[self.resource as usize]
    }

    /// What the callers leave of the limit.
    pub(crate) fn free(&self) -> usize {
        self.bound().saturating_sub(self.totals.held[self.resource as usize].load(Ordering::Relaxed))
    }

    pub(crate) fn count_reached(&self) {
        self.totals.exhaust(self.resource, Scope::Server);
    }
}

impl KnownShares {
    /// Evicts the share that was looked up least recently, of those without a connection. The search takes
    /// about 10 µs, but happens only for new callers while there are thousands of shares.
    fn evict_one(&mut self) {
        // If this map has the only reference to a share, no connection uses it.
        let idle = self.shares.iter().filter(|(_, (share, _))| Arc::strong_count(share) == 1);
        let oldest = idle.min_by_key(|(_, (_, used))| *used).map(|(caller, _)| caller.clone());
        if let Some(caller) = oldest {
            self.shares.remove(&caller);
        }
    }
}

impl Totals {
    fn new(limits: ResourceLimits, streams: usize) -> Self {
        let server_limits = Resource::ALL.map(|resource| match resource {
            Resource::ForwardedStreams => limits.of_server(resource).min(streams),
            _ => limits.of_server(resource),
        });
        Self {
            server_limits,
            caller_limits: server_limits.map(|bound| limits.of_caller(bound)),
            held: Default::default(),
            times_exhausted: Default::default(),
        }
    }

    /// Counts that a limit was reached, and returns the error for the caller.
    fn exhaust(&self, resource: Resource, scope: Scope) -> Exhausted {
        self.times_exhausted[resource as usize][scope as usize].fetch_add(1, Ordering::Relaxed);
        let limits = if scope == Scope::Peer { &self.caller_limits } else { &self.server_limits };
        Exhausted { resource, scope, limit: limits[resource as usize] }
    }
}

impl Share {
    fn new(totals: Arc<Totals>, buckets: CallerBuckets) -> Self {
        Self { totals, held: Default::default(), buckets, turn: Default::default(), pace: Pace::default() }
    }

    /// Creates a share with the default limits that no other caller affects, for tests and benchmarks.
    pub fn alone() -> Arc<Self> {
        Shares::default().of(&PeerKey::User(0))
    }

    /// Counts a call against the caller's rate limit.
    ///
    /// # Errors
    /// When the caller calls too often.
    pub(crate) fn take_token(&self, class: RateClass) -> Result<(), RateLimited> {
        self.buckets.take(class)
    }

    /// Waits for the next turn of this caller on the control thread. Each caller has one turn in each round of
    /// the runtime, so that a thousand calls of one caller hardly delay those of others.
    pub async fn take_turn(&self) {
        let _turn = self.turn.lock().await;
        tokio::task::yield_now().await;
    }

    /// Takes one of a resource.
    ///
    /// # Errors
    /// When the caller has used up its share, or all callers together have used up the resource.
    pub fn take(self: &Arc<Self>, resource: Resource) -> Result<Taken, Exhausted> {
        let index = resource as usize;
        let totals = &*self.totals;
        // The caller's own limit comes first, so that a caller beyond its share does not change the common
        // counter.
        if !add_one(&self.held[index], totals.caller_limits[index]) {
            return Err(totals.exhaust(resource, Scope::Peer));
        }
        if !add_one(&totals.held[index], totals.server_limits[index]) {
            self.held[index].fetch_sub(1, Ordering::Relaxed);
            return Err(totals.exhaust(resource, Scope::Server));
        }
        Ok(Taken { share: self.clone(), resource, amount: 1 })
    }

    /// Takes nothing yet. The caller changes the amount by [`Taken::set`].
    #[must_use]
    pub fn take_none(self: &Arc<Self>, resource: Resource) -> Taken {
        Taken { share: self.clone(), resource, amount: 0 }
    }

    /// Checks whether the caller may use more of a resource.
    ///
    /// # Errors
    /// When the caller has used up its share, or all callers together have used up the resource.
    pub fn check(&self, resource: Resource) -> Result<(), Exhausted> {
        match self.reached_limit(resource) {
            Some(scope) => Err(self.totals.exhaust(resource, scope)),
            None => Ok(()),
        }
    }

    /// Which limit of a resource is reached, if any.
    fn reached_limit(&self, resource: Resource) -> Option<Scope> {
        let index = resource as usize;
        let totals = &*self.totals;
        if self.held(resource) >= totals.caller_limits[index] {
            Some(Scope::Peer)
        } else if totals.held[index].load(Ordering::Relaxed) >= totals.server_limits[index] {
            Some(Scope::Server)
        } else {
            None
        }
    }

    /// How much of a resource the caller uses.
    fn held(&self, resource: Resource) -> usize {
        self.held[resource as usize].load(Ordering::Relaxed)
    }
}

/// Adds one if the counter is below the limit. Returns whether it was.
fn add_one(held: &AtomicUsize, limit: usize) -> bool {
    let more = |held| (held < limit).then_some(held + 1);
    held.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
}

impl Taken {
    /// Changes the amount. It can exceed the caller's limit, because memory that is in use must be counted.
    /// Call [`Taken::check`] before using more.
    pub fn set(&mut self, amount: usize) {
        if amount == self.amount {
            return;
        }
        let index = self.resource as usize;
        let (own, total) = (&self.share.held[index], &self.share.totals.held[index]);
        let limit = self.share.totals.caller_limits[index];
        let within_limit = |low: usize, high: usize| high.min(limit) - low.min(limit);
        if amount > self.amount {
            let added = amount - self.amount;
            let before = own.fetch_add(added, Ordering::Relaxed);
            total.fetch_add(within_limit(before, before + added), Ordering::Relaxed);
        } else {
            let returned = self.amount - amount;
            let before = own.fetch_sub(returned, Ordering::Relaxed);
            total.fetch_sub(within_limit(before - returned, before), Ordering::Relaxed);
        }
        self.amount = amount;
    }

    /// Whether the caller has used up its share, and `amount` is more than an equal part of that share for each
    /// of its watches. If each such watch ends, the others fit into the share.
    pub(crate) fn is_beyond_part_of_one_watch(&self, amount: usize) -> bool {
        let limit = self.share.totals.caller_limits[self.resource as usize];
        self.share.held(self.resource) >= limit
            && amount.saturating_mul(self.share.held(Resource::Watches)) > limit
    }

    /// Checks whether the caller may use more of the resource.
    ///
    /// # Errors
    /// When the caller has used up its share, or all callers together have used up the resource.
    pub fn check(&self) -> Result<(), Exhausted> {
        self.share.check(self.resource)
    }

    /// The amount that is taken now.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The share from which the amount was taken.
    pub fn share(&self) -> &Arc<Share> {
        &self.share
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares() -> Shares {
        let limits = ResourceLimits { connections: 8, watches: 4, bytes: 1000, share_percent: 25 };
        Shares::new(limits, RateConfig::default())
    }

    fn caller(uid: u32) -> PeerKey {
        PeerKey::User(uid)
    }

    #[test]
    fn callers_take_turns() {
        let shares = shares();
        let (finished, order) = std::sync::mpsc::channel();
        let call = |uid: u32| {
            let (share, finished) = (shares.of(&caller(uid)), finished.clone());
            async move {
                share.take_turn().await;
                finished.send(uid).unwrap();
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut calls = tokio::task::JoinSet::new();
        for uid in [1; 1000].into_iter().chain([2]) {
            calls.spawn_on(call(uid), runtime.handle());
        }
        runtime.block_on(calls.join_all());
        let earlier = order.try_iter().position(|uid| uid == 2).unwrap();
        // The runtime has begun all 1,000 calls by then, and finished one in each of its rounds.
        assert!(earlier < 100, "{earlier} calls of the other caller came first");
    }

    #[test]
    fn caller_can_use_only_its_share() {
        let shares = shares();
        let greedy = shares.of(&caller(1));
        let taken = [(); 2].map(|()| greedy.take(Resource::Connections).unwrap());
        let exhausted = greedy.take(Resource::Connections).unwrap_err();
        assert_eq!((exhausted.scope, exhausted.limit), (Scope::Peer, 2));
        assert_eq!(
            exhausted.to_string(),
            "this caller has used up its share of 2 connections; finish some first"
        );
        assert_eq!(
            shares.of(&caller(1)).take(Resource::Connections).unwrap_err(),
            exhausted,
            "the same caller"
        );
        let other = shares.of(&caller(2)).take(Resource::Connections).unwrap();
        assert_eq!(shares.held(Resource::Connections), 3);
        drop(taken);
        assert!(greedy.take(Resource::Connections).is_ok());
        drop(other);
        assert_eq!(shares.held(Resource::Connections), 0);
        assert_eq!(shares.times_exhausted(Resource::Connections, Scope::Peer), 2);
    }

    #[test]
    fn all_callers_together_are_limited() {
        let shares = shares();
        let taken: Vec<_> =
            (0..4).map(|uid| shares.of(&caller(uid)).take(Resource::Watches).unwrap()).collect();
        let exhausted = shares.of(&caller(5)).take(Resource::Watches).unwrap_err();
        assert_eq!((exhausted.scope, exhausted.limit), (Scope::Server, 4));
        assert_eq!(shares.of(&caller(5)).held(Resource::Watches), 0, "the failed call took nothing");
        drop(taken);
        assert_eq!(shares.held(Resource::Watches), 0);
    }

    #[test]
    fn amounts_beyond_the_share_are_counted_and_more_is_rejected() {
        let shares = shares();
        let mut bytes = shares.of(&caller(1)).take_none(Resource::Bytes);
        bytes.set(249);
        assert_eq!(bytes.check(), Ok(()));
        bytes.set(10_000);
        assert_eq!(bytes.check().unwrap_err().scope, Scope::Peer);
        let other = shares.of(&caller(2)).take_none(Resource::Bytes);
        assert_eq!((other.check(), shares.held(Resource::Bytes)), (Ok(()), 250));
        bytes.set(100);
        assert_eq!((bytes.check(), shares.held(Resource::Bytes)), (Ok(()), 100));
        drop(bytes);
        assert_eq!(shares.held(Resource::Bytes), 0);
    }

    #[test]
    fn only_four_callers_beyond_their_shares_reach_the_limit_for_all() {
        let shares = shares();
        let other = shares.of(&caller(9));
        let mut answers = Vec::new();
        for uid in 0..4 {
            assert_eq!(other.check(Resource::Bytes), Ok(()), "beside {uid} callers");
            for amount in [200, 10_000] {
                let mut answer = shares.of(&caller(uid)).take_none(Resource::Bytes);
                answer.set(amount);
                answers.push(answer);
            }
        }
        assert_eq!(other.check(Resource::Bytes).unwrap_err().scope, Scope::Server);
        drop(answers);
        assert_eq!(shares.held(Resource::Bytes), 0);
    }

    #[test]
    fn shares_without_connections_are_evicted_when_there_are_many() {
        let shares = shares();
        let kept = shares.of(&caller(0));
        for uid in 0..u32::try_from(MAX_REMEMBERED).unwrap() + 10 {
            let _ = shares.of(&caller(uid));
        }
        let known = shares.known.lock().unwrap();
        assert_eq!(known.shares.len(), MAX_REMEMBERED);
        assert!(Arc::ptr_eq(&known.shares[&caller(0)].0, &kept), "the share of a connected caller is kept");
        assert!(!known.shares.contains_key(&caller(1)));
    }
}
