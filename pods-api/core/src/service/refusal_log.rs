//! Counts and logs refused calls, and watches that end because their client is too slow. Each caller is
//! logged at most once a minute, so that callers cannot flood the log. A reason can contain text that a
//! caller has chosen, such as the name of its program. So it is logged as a string, which the log quotes and
//! escapes.

use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pods_api_process::lock;
use tracing::{info, warn};

use crate::access::{AccountName, Peer, PeerKey};
use crate::pod::{PodStore, PodUid};

/// How long a caller is not logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// How many callers are logged within [`LOG_INTERVAL`]. The refused calls of others are only counted.
const MAX_LOGGED: usize = 64;

/// How many characters of a reason are logged.
const MAX_REASON_CHARS: usize = 1024;

/// How many pods [`RefusalLog::denied_pods`] returns.
const MAX_DENIED_PODS: usize = 5;

/// A pod whose call the policy has denied.
#[derive(Debug, Clone)]
pub struct DeniedPod {
    /// `NAMESPACE/NAME`.
    pub name: String,
    pub account: AccountName,
    pub denied_at: Instant,
}

/// Why a call was refused before it counted as a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalReason {
    /// The policy does not allow the call.
    Policy,
    /// The decision depends on a pod that the server lacks, so the caller is asked to retry.
    Retry,
    /// The caller calls too often.
    RateLimit,
    /// The caller, or all callers together, have reached the limit of memory or of connections.
    Share,
    /// The client does not trust the server's TLS certificate.
    Certificate,
    /// A request over TLS has no token, or one that the server cannot accept.
    Token,
}

impl RefusalReason {
    /// Every reason.
    pub const ALL: [Self; 6] =
        [Self::Policy, Self::Retry, Self::RateLimit, Self::Share, Self::Certificate, Self::Token];

    /// The reason in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Retry => "retry",
            Self::RateLimit => "rate_limit",
            Self::Share => "share",
            Self::Certificate => "certificate",
            Self::Token => "token",
        }
    }
}

/// Counts and logs refused calls.
#[derive(Debug, Default)]
pub struct RefusalLog {
    counts: [AtomicU64; RefusalReason::ALL.len()],
    callers: LoggedCallers<PeerKey>,
    /// A new pod is often asked to retry just before its denial, which must be logged, too.
    retrying: LoggedCallers<PeerKey>,
    /// Clients without a valid token have their own tables, so that they cannot keep callers out of the log.
    addresses: LoggedCallers<IpAddr>,
    evicted: LoggedCallers<IpAddr>,
    /// Pods in the host's network have the same address. The pod that a token names distinguishes them.
    tokens: LoggedCallers<(IpAddr, Option<PodUid>)>,
    /// The newest is first. Locked for each denied call, and by the check `access`.
    denied_pods: Mutex<VecDeque<(PodUid, DeniedPod)>>,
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

    /// Records that the policy has denied a call, if the server has the caller's pod.
    pub(super) fn record_denial(&self, peer: &Peer, pods: &PodStore) {
        let Some(uid) = peer.pod() else { return };
        let Some(pod) = pods.load().get_or_deleted(uid.as_str()).cloned() else { return };
        let denied_at = Instant::now();

        let mut denied = lock(&self.denied_pods);
        let position = denied.iter().position(|(known, _)| known == uid);
        let denied_pod = match position.and_then(|position| denied.remove(position)) {
            Some((_, known)) => DeniedPod { denied_at, ..known },
            None => {
                let name = format!("{}/{}", pod.namespace(), pod.name());
                DeniedPod { name, account: AccountName::of(&pod), denied_at }
            }
        };
        denied.push_front((uid.clone(), denied_pod));
        denied.truncate(MAX_DENIED_PODS);
    }

    /// Returns the pods that were denied last. The newest is first.
    pub fn denied_pods(&self) -> Vec<DeniedPod> {
        lock(&self.denied_pods).iter().map(|(_, pod)| pod.clone()).collect()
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
            reason = shortened(reason),
            more_since_last = (more > 0).then_some(more),
            "{event}"
        );
    }

    /// Logs that a caller was asked to retry, at most once a minute.
    pub(super) fn log_retry(&self, peer: &Peer, reason: &dyn Display) {
        self.count(RefusalReason::Retry);
        let Some(more) = self.retrying.register(peer.key(), Instant::now()) else { return };
        info!(
            reason = shortened(reason),
            more_since_last = (more > 0).then_some(more),
            "asked a caller to retry"
        );
    }

    /// Counts a client that does not trust the server's certificate, and logs it at most once a minute.
    pub fn report_rejected_certificate(&self, address: IpAddr) {
        self.count(RefusalReason::Certificate);
        let Some(more) = self.addresses.register(address, Instant::now()) else { return };
        warn!(
            %address,
            more_since_last = (more > 0).then_some(more),
            "a client does not trust the server's certificate; it needs the current ca.crt, and the address of \
             --kubernetes-listen or the name of the node. If the certificate authority has changed, restart the client"
        );
    }

    /// Counts a request whose token the server does not accept, and logs it at most once a minute. `claimed`
    /// is the pod that the token names.
    pub fn report_token(&self, address: IpAddr, claimed: Option<&PodUid>, pods: &PodStore, reason: &str) {
        self.count(RefusalReason::Token);
        // Only pods of this node count, because a client can invent any number of others.
        let pod = claimed.and_then(|uid| pods.load().get(uid.as_str()).cloned());
        let client = (address, pod.as_ref().map(|pod| pod.uid().clone()));
        let Some(more) = self.tokens.register(client, Instant::now()) else { return };
        warn!(
            %address,
            claimed_pod = pod.map(|pod| format!("{}/{}", pod.namespace(), pod.name())),
            reason = shortened(&reason),
            more_since_last = (more > 0).then_some(more),
            "request refused because of its token"
        );
    }

    /// Logs a connection that was closed before its client had identified itself, at most once a minute.
    pub fn report_evicted(&self, address: IpAddr) {
        let Some(more) = self.evicted.register(address, Instant::now()) else { return };
        warn!(
            %address,
            more_since_last = (more > 0).then_some(more),
            "closed a connection, because too many are open that have not sent a valid token"
        );
    }
}

impl<K> Default for LoggedCallers<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> LoggedCallers<K> {
    /// Registers a call to log. If it must be logged, returns how many calls of the caller were refused
    /// without being logged since the last one that was.
    fn register(&self, caller: K, now: Instant) -> Option<u64> {
        let mut logged = lock(&self.0);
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
        let has_room = logged.len() < MAX_LOGGED;
        if !has_room {
            return None;
        }
        logged.insert(caller, LoggedCaller { logged_at: now, refused_since: 0 });
        Some(0)
    }
}

/// The text of a reason, without what exceeds [`MAX_REASON_CHARS`].
fn shortened(reason: &dyn Display) -> String {
    let mut text = reason.to_string();
    if let Some((end, _)) = text.char_indices().nth(MAX_REASON_CHARS) {
        text.replace_range(end.., "...");
    }
    text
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
