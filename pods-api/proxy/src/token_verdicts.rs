//! Which tokens of one pod the API server accepts. No I/O.
//!
//! Permissions belong to a service account, but a 401 is about one token: after its pod was deleted, the API
//! server still accepts the tokens of the account's other pods.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How many tokens are kept with each verdict. A pod has one token, or two while the kubelet renews it.
const MAX_TOKENS: usize = 16;

/// The SHA-256 digest of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TokenDigest(pub(super) [u8; 32]);

/// The verdicts, the newest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TokenVerdicts {
    /// Each with the start of its last review.
    #[serde(skip)]
    accepted: VecDeque<(TokenDigest, Instant)>,
    rejected: VecDeque<TokenDigest>,
}

impl TokenVerdicts {
    pub(super) fn was_accepted_within(&self, token: TokenDigest, time: Duration) -> bool {
        self.accepted.iter().any(|(known, asked)| *known == token && asked.elapsed() < time)
    }

    pub(super) fn is_rejected(&self, token: TokenDigest) -> bool {
        self.rejected.contains(&token)
    }

    /// Stores a verdict. Returns whether there is something new to save.
    pub(super) fn record(&mut self, token: TokenDigest, is_accepted: bool, asked: Instant) -> bool {
        let is_new = self.is_rejected(token) == is_accepted;
        self.accepted.retain(|(known, _)| *known != token);
        self.rejected.retain(|known| *known != token);
        if is_accepted {
            self.accepted.push_front((token, asked));
        } else {
            self.rejected.push_front(token);
        }
        self.accepted.truncate(MAX_TOKENS);
        self.rejected.truncate(MAX_TOKENS);
        is_new
    }
}
