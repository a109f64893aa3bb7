//! Limits how often the API server is asked about tokens, so that one client cannot use up the questions of
//! others.
//!
//! Pods in the host's network have the same address. So each pod of this node that a token names has a limit
//! of its own at an address, and a token that the API server has rejected no longer counts for its pod.
//! Requests that send the same token at the same time share one question.
//!
//! Only the thread `http` uses this, and it holds no lock while it waits.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, Weak};

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use tokio::sync::OnceCell;

use super::token::{TokenError, digest_of};
use crate::pod::PodUid;
use crate::util::lock;

/// How often the API server is asked about the tokens of one sender: once a second, after a burst of 20.
const REVIEWS: Quota = Quota::per_second(NonZeroU32::MIN).allow_burst(NonZeroU32::new(20).expect("not zero"));

/// From this number of senders on, those that have not sent a token for a while are forgotten.
const MAX_SENDERS: usize = 1024;

/// How many rejected tokens are kept.
const MAX_REJECTED: usize = 128;

type Digest = [u8; 32];
type Verdict = Result<(), TokenError>;

/// The questions to the API server.
pub(super) struct Reviews {
    limits: DefaultKeyedRateLimiter<(IpAddr, Option<PodUid>)>,
    /// The questions for whose answers requests wait.
    pending: Mutex<HashMap<Digest, Weak<OnceCell<Verdict>>>>,
    /// The tokens that the API server has rejected, with the reason. The oldest is first.
    rejected: Mutex<VecDeque<(Digest, TokenError)>>,
}

impl Default for Reviews {
    fn default() -> Self {
        Self { limits: RateLimiter::keyed(REVIEWS), pending: Mutex::default(), rejected: Mutex::default() }
    }
}

impl Reviews {
    /// Decides about a token by `review`, which asks the API server. `pod` is the pod that the token names,
    /// if it is on this node. Beyond the sender's limit, returns the last rejection of the token, or else
    /// `limited`.
    pub(super) async fn decide(
        &self,
        token: &str,
        address: IpAddr,
        pod: Option<&PodUid>,
        review: impl Future<Output = Verdict>,
        limited: impl FnOnce() -> TokenError,
    ) -> Verdict {
        let digest = digest_of(token);
        let ask = async {
            // A rejected token can become valid: the API server may not have known its pod yet.
            let rejection = self.rejection(&digest);
            // A rejected token counts for its address alone, and not for the pod that it names.
            let charged_pod = if rejection.is_none() { pod } else { None };
            if !self.may_ask(address, charged_pod) {
                return Err(rejection.unwrap_or_else(limited));
            }
            let verdict = review.await;
            self.record(digest, &verdict);
            verdict
        };

        // Requests with the same token share one question. If the request that asks is cancelled, one of
        // those that wait asks instead.
        let question = self.question(digest);
        question.get_or_init(|| ask).await.clone()
    }

    /// Returns the pending question about a token, or a new one.
    fn question(&self, digest: Digest) -> Arc<OnceCell<Verdict>> {
        let mut pending = lock(&self.pending);
        if let Some(question) = pending.get(&digest).and_then(Weak::upgrade) {
            return question;
        }
        pending.retain(|_, question| question.strong_count() > 0);
        let question = Arc::default();
        pending.insert(digest, Arc::downgrade(&question));
        question
    }

    fn may_ask(&self, address: IpAddr, pod: Option<&PodUid>) -> bool {
        if self.limits.len() > MAX_SENDERS {
            self.limits.retain_recent();
        }
        self.limits.check_key(&(address, pod.cloned())).is_ok()
    }

    fn rejection(&self, digest: &Digest) -> Option<TokenError> {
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
