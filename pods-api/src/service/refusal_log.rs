//! Counts and logs refused calls, and watches that end because their client is too slow.
//! Each caller is logged at most once a minute, so that callers cannot flood the log.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::warn;

use crate::access::{Peer, PeerKey};
use crate::pod::PodStore;

/// How long a caller is not logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How many callers are logged within [`LOG_INTERVAL`]. The refused calls of others are only counted.
const MAX_LOGGED: usize = 64;

/// Why a call was refused before it counted as a request (rule E.3.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// The policy does not allow the call.
    Policy,
    /// The caller calls too often.
    RateLimit,
    /// The caller, or all callers together, have reached the limit of memory or of connections.
    Share,
    /// The client does not trust the server's TLS certificate.
    Certificate,
}

impl RefusalReason {
    /// Every reason.
    pub const ALL: [Self; 4] = [Self::Policy, Self::RateLimit, Self::Share, Self::Certificate];

    /// The reason in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::RateLimit => "rate_limit",
            Self::Share => "share",
            Self::Certificate => "certificate",
        }
    }
}

/// Counts and logs refused calls.
#[derive(Debug, Default)]
pub struct RefusalLog {
    counts: [AtomicU64; RefusalReason::ALL.len()],
    callers: LoggedCallers<PeerKey>,
    /// Clients without a token have their own table, so that they cannot keep callers out of the log.
    addresses: LoggedCallers<IpAddr>,
}

/// The callers that were logged within the last minute. Locked for one lookup per refused call.
#[derive(Debug)]
struct LoggedCallers<K>(Mutex<HashMap<K, LoggedCaller>>);

#[derive(Debug)]
struct LoggedCaller {
    logged_at: Instant,
    /// How many calls were refused since then.
    refused_since: u64,
}

impl RefusalLog {
    /// How many calls were refused for this reason.
    #[must_use]
    pub fn refused(&self, reason: RefusalReason) -> u64 {
        self.counts[reason as usize].load(Ordering::Relaxed)
    }

    pub(super) fn count(&self, reason: RefusalReason) {
        self.counts[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Logs what happened to a call, unless its caller was logged within the last minute.
    pub(crate) fn log(&self, peer: &Peer, pods: &PodStore, event: &str, reason: &dyn Display) {
        let Some(more) = self.callers.register(peer.key(), Instant::now()) else { return };
        let pod = peer.pod().map(|uid| match pods.load().get(uid.as_str()) {
            Some(record) => format!("{}/{}", record.namespace(), record.name()),
            None => uid.to_string(),
        });
        warn!(
            pid = peer.pid.map(|pid| pid.as_raw()),
            uid = peer.user(),
            gid = peer.user().map(|_| peer.gid),
            executable = peer.executable.as_deref(),
            pod = pod.map(tracing::field::display),
            address = peer.address.map(tracing::field::display),
            %reason,
            more_since_last = (more > 0).then_some(more),
            "{event}"
        );
    }

    /// Counts a client that does not trust the server's certificate, and logs it at most once a minute.
    pub(crate) fn report_rejected_certificate(&self, address: IpAddr) {
        self.count(RefusalReason::Certificate);
        let Some(more) = self.addresses.register(address, Instant::now()) else { return };
        warn!(
            %address,
            more_since_last = (more > 0).then_some(more),
            "a client does not trust the server's certificate; it needs the current ca.crt and the address of \
             --kubernetes-listen. If the certificate authority has changed, restart the client"
        );
    }
}

impl<K> Default for LoggedCallers<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> LoggedCallers<K> {
    /// Registers a call to log. If it must be logged, returns how many calls of the caller were refused without being
    /// logged since the last one that was.
    fn register(&self, caller: K, now: Instant) -> Option<u64> {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = logged.get_mut(&caller) {
            if now.saturating_duration_since(known.logged_at) < LOG_INTERVAL {
                known.refused_since += 1;
                return None;
            }
            known.logged_at = now;
            return Some(std::mem::take(&mut known.refused_since));
        }
        if logged.len() >= MAX_LOGGED {
            logged.retain(|_, known| now.saturating_duration_since(known.logged_at) < LOG_INTERVAL);
        }
        (logged.len() < MAX_LOGGED).then(|| {
            logged.insert(caller, LoggedCaller { logged_at: now, refused_since: 0 });
            0
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(uid: u32) -> PeerKey {
        PeerKey::User(uid)
    }

    #[test]
    fn caller_is_logged_once_a_minute_with_the_number_of_other_refusals() {
        let (refusals, start) = (LoggedCallers::default(), Instant::now());
        assert_eq!(refusals.register(key(1), start), Some(0));
        for second in 0..59 {
            assert_eq!(refusals.register(key(1), start + Duration::from_secs(second)), None);
        }
        assert_eq!(refusals.register(key(2), start), Some(0), "another caller is logged");
        assert_eq!(refusals.register(key(1), start + LOG_INTERVAL), Some(59));
    }

    #[test]
    fn many_callers_cannot_flood_the_log() {
        let (refusals, start) = (LoggedCallers::default(), Instant::now());
        let logged = (0..1000).filter(|uid| refusals.register(key(*uid), start).is_some()).count();
        assert_eq!(logged, MAX_LOGGED);
        assert_eq!(refusals.register(key(5000), start + LOG_INTERVAL), Some(0));
        assert_eq!(refusals.0.lock().unwrap().len(), 1);
    }
}
