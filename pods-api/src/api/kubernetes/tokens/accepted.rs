//! The tokens that the API server has accepted. They are saved, so that agents can connect after a restart of this
//! server, even while the API server is away.
//!
//! A pod gets a new token every hour, but each one is valid for a year. So new tokens evict old ones.

use std::collections::VecDeque;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::token::digest_of;
use crate::pod::{ArcCell, PodUid};
use crate::state::{load_file, replace_file};
use crate::util::lock;

/// The file in the state directory.
const FILE: &str = "accepted-tokens";

/// How many tokens are kept in total.
const MAX_TOKENS: usize = 4096;

/// How many tokens of one pod are kept, so that a pod cannot evict those of others.
const MAX_TOKENS_PER_POD: usize = 8;

/// The newest tokens that the API server has accepted.
pub(super) struct AcceptedTokens {
    /// The oldest token is first.
    tokens: ArcCell<VecDeque<AcceptedToken>>,
    /// Locked by the blocking task that adds a token and writes the file, so that there is only one writer.
    state_directory: Mutex<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AcceptedToken {
    /// In base64url. The token itself is a secret, and is not saved.
    digest: String,
    pod_uid: String,
}

impl AcceptedTokens {
    /// Reads the tokens that an earlier process has saved. If the file is damaged, each token is verified again.
    pub(super) fn read(state_directory: PathBuf) -> Arc<Self> {
        let accepted = Self { tokens: ArcCell::default(), state_directory: Mutex::new(state_directory) };
        accepted.restore();
        Arc::new(accepted)
    }

    /// Reads the file again.
    pub(super) fn restore(&self) {
        let directory = lock(&self.state_directory);
        let tokens = load_file(&directory, FILE, |text| serde_json::from_slice::<VecDeque<_>>(&text));
        self.tokens.store(Arc::new(tokens.unwrap_or_default()));
    }

    /// Drops all tokens. Blocks while it writes the file.
    pub(super) fn clear(&self) -> std::io::Result<()> {
        let directory = lock(&self.state_directory);
        self.tokens.store(Arc::default());
        replace_file(&directory, FILE, |file| file.write_all(b"[]"))
    }

    /// Whether the API server has accepted this token. It may have expired since then.
    pub(super) fn contains(&self, token: &str, pod: &PodUid) -> bool {
        self.tokens.load().contains(&AcceptedToken::new(token, pod))
    }

    /// Adds a token, and saves all tokens.
    pub(super) async fn insert(self: Arc<Self>, token: &str, pod: &PodUid) {
        let token = AcceptedToken::new(token, pod);
        let save = move || {
            let directory = lock(&self.state_directory);
            // Several requests can send a new token at the same time.
            if self.tokens.load().contains(&token) {
                return Ok(());
            }
            let mut tokens = VecDeque::clone(&self.tokens.load());
            push_evicting(&mut tokens, token);
            let text = serde_json::to_vec(&tokens)?;
            self.tokens.store(Arc::new(tokens));
            replace_file(&directory, FILE, |file| file.write_all(&text))
        };
        if let Ok(Err(error)) = spawn_blocking(save).await {
            tracing::warn!(%error, "cannot save which tokens the API server has accepted");
        }
    }
}

impl AcceptedToken {
    fn new(token: &str, pod: &PodUid) -> Self {
        Self { digest: URL_SAFE_NO_PAD.encode(digest_of(token)), pod_uid: pod.as_str().to_owned() }
    }
}

/// Appends a token. Evicts the oldest one of its pod, or the oldest of all, if there are too many.
fn push_evicting(tokens: &mut VecDeque<AcceptedToken>, new: AcceptedToken) {
    let mut of_pod = (0..tokens.len()).filter(|index| tokens[*index].pod_uid == new.pod_uid);
    if let Some(oldest) = of_pod.nth_back(MAX_TOKENS_PER_POD - 1) {
        tokens.remove(oldest);
    } else if tokens.len() >= MAX_TOKENS {
        tokens.pop_front();
    }
    tokens.push_back(new);
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    fn token(number: usize, pod: &str) -> AcceptedToken {
        AcceptedToken::new(&format!("token {number}"), &PodUid::from(pod))
    }

    #[tokio::test]
    async fn tokens_that_are_accepted_at_the_same_time_are_all_saved() {
        let directory = tempfile::tempdir().unwrap();
        let accepted = AcceptedTokens::read(directory.path().to_owned());
        let pods: Vec<_> = (0..50).map(|number| PodUid::from(&*format!("u-{number}"))).collect();
        join_all(pods.iter().map(|pod| accepted.clone().insert("secret", pod))).await;
        join_all(pods.iter().map(|pod| accepted.clone().insert("secret", pod))).await;
        assert_eq!(accepted.tokens.load().len(), pods.len(), "each is saved once");
        let restarted = AcceptedTokens::read(directory.path().to_owned());
        assert!(pods.iter().all(|pod| restarted.contains("secret", pod)));
        assert!(!restarted.contains("another token", &pods[0]));
        assert!(!std::fs::read_to_string(directory.path().join(FILE)).unwrap().contains("secret"));
    }

    #[test]
    fn pod_with_many_tokens_evicts_only_its_own() {
        let mut tokens = VecDeque::from([token(0, "quiet")]);
        for number in 0..MAX_TOKENS {
            push_evicting(&mut tokens, token(number, "busy"));
        }
        let newest = (MAX_TOKENS - MAX_TOKENS_PER_POD..MAX_TOKENS).map(|number| token(number, "busy"));
        assert!(tokens.into_iter().eq([token(0, "quiet")].into_iter().chain(newest)));
    }

    #[test]
    fn new_token_evicts_the_oldest_if_there_are_too_many() {
        let mut tokens: VecDeque<_> = (0..MAX_TOKENS).map(|pod| token(0, &format!("u-{pod}"))).collect();
        push_evicting(&mut tokens, token(0, "new"));
        assert_eq!(tokens.len(), MAX_TOKENS);
        assert!(tokens.contains(&token(0, "new")) && !tokens.contains(&token(0, "u-0")));
    }
}
