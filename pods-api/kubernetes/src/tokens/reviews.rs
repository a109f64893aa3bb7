//! Limits how often the API server is asked about tokens, so that one client cannot use up the questions of
//! others.
//!
//! Pods in the host's network have the same address. So each pod of this node that a token names has a limit
//! of its own at an address, and a token that the API server has rejected no longer counts for its pod.
//! Requests that send the same token at the same time share one question. That runs in a task, so a caller
//! that gives up finds the answer at its next attempt.
//!
//! Only the thread `http` uses this, and it holds no lock while it waits.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use pods_api_core::pod::PodUid;
use pods_api_process::lock;
use pods_api_process::supervisor::isolated;
use tokio::sync::watch;

use super::token::TokenError;

/// How often the API server is asked about the tokens of one sender: once a second, after a burst of 20.
const REVIEWS: Quota = Quota::per_second(NonZeroU32::MIN).allow_burst(NonZeroU32::new(20).expect("not zero"));

/// From this number of senders on, those that have not sent a token for a while are forgotten.
const MAX_SENDERS: usize = 1024;

/// How many reviews of one address can run at a time. A sender can name each pod of the node.
const MAX_PENDING_PER_ADDRESS: usize = 256;

/// How many rejected tokens are kept.
const MAX_REJECTED: usize = 128;

type Digest = [u8; 32];
pub(super) type Verdict = Result<(), TokenError>;

/// The questions to the API server.
pub(super) struct Reviews {
    limits: DefaultKeyedRateLimiter<(IpAddr, Option<PodUid>)>,
    /// The reviews that run, and some that have ended.
    pending: Mutex<HashMap<Digest, PendingReview>>,
    /// The tokens that the API server has rejected, with the reason. The oldest is first.
    rejected: Mutex<VecDeque<(Digest, TokenError)>>,
}

/// A review that has started.
#[derive(Clone)]
pub(super) struct PendingReview {
    address: IpAddr,
    /// The task of the review sends its verdict, and then drops the sender.
    verdict: watch::Receiver<Option<Verdict>>,
}

impl PendingReview {
    pub(super) async fn verdict(mut self) -> Verdict {
        let sent = self.verdict.wait_for(Option::is_some).await.ok().and_then(|verdict| verdict.clone());
        sent.unwrap_or_else(|| Err(TokenError::Undecided("the review has failed; try again".to_owned())))
    }

    fn is_running(&self) -> bool {
        self.verdict.has_changed().is_ok()
    }
}

impl Default for Reviews {
    fn default() -> Self {
        Self { limits: RateLimiter::keyed(REVIEWS), pending: Mutex::default(), rejected: Mutex::default() }
    }
}

impl Reviews {
    /// Starts `review`, which asks the API server about the token with this digest, unless such a review runs
    /// already. `pod` is the pod that the token names, if it is on this node. `None` beyond the sender's
    /// limit.
    pub(super) fn start(
        self: &Arc<Self>,
        digest: Digest,
        address: IpAddr,
        pod: Option<&PodUid>,
        review: impl Future<Output = Verdict> + Send + 'static,
    ) -> Option<PendingReview> {
        let mut pending = lock(&self.pending);
        pending.retain(|_, review| review.is_running());
        if let Some(running) = pending.get(&digest) {
            return Some(running.clone());
        }

        // A rejected token can become valid: the API server may not have known its pod yet. It counts for its
        // address alone, and not for the pod that it names.
        let charged_pod = if self.rejection(&digest).is_none() { pod } else { None };
        let of_address = pending.values().filter(|review| review.address == address).count();
        if of_address >= MAX_PENDING_PER_ADDRESS || !self.may_ask(address, charged_pod) {
            return None;
        }

        let (sender, verdict) = watch::channel(None);
        let reviews = self.clone();
        tokio::spawn(isolated(async move {
            let verdict = review.await;
            reviews.record(digest, &verdict);
            sender.send_replace(Some(verdict));
        }));
        let started = PendingReview { address, verdict };
        pending.insert(digest, started.clone());
        Some(started)
    }

    fn may_ask(&self, address: IpAddr, pod: Option<&PodUid>) -> bool {
        if self.limits.len() > MAX_SENDERS {
            self.limits.retain_recent();
        }
        self.limits.check_key(&(address, pod.cloned())).is_ok()
    }

    /// Why the API server has rejected this token, if that was its last answer.
    pub(super) fn rejection(&self, digest: &Digest) -> Option<TokenError> {
        lock(&self.rejected).iter().find(|(known, _)| known == digest).map(|(_, error)| error.clone())
    }

    fn record(&self, digest: Digest, verdict: &Verdict) {
        if matches!(verdict, Err(TokenError::Undecided(_))) {
            return;
        }
        let mut rejected = lock(&self.rejected);
        rejected.retain(|(known, _)| *known != digest);
        if let Err(error) = verdict {
            if rejected.len() >= MAX_REJECTED {
                rejected.pop_front();
            }
            rejected.push_back((digest, error.clone()));
        }
    }
}
