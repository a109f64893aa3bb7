//! The tokens that the API server has accepted. They are saved, so that agents can connect after a restart of
//! this server, even while the API server is away.
//!
//! A pod gets a new token every hour, but each one is valid for a year. So new tokens evict old ones.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Mutex;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pods_api_core::pod::PodUid;
use pods_api_core::state::BackgroundFile;
use pods_api_process::lock;
use serde::{Deserialize, Serialize};

use super::token::digest_of;

/// The file in the state directory.
const FILE: &str = "accepted-tokens";

/// How many tokens are kept in total.
const MAX_TOKENS: usize = 4096;

/// How many tokens of one pod are kept, so that a pod cannot evict those of others.
const MAX_TOKENS_PER_POD: usize = 8;

/// The newest tokens that the API server has accepted.
pub(super) struct AcceptedTokens {
    /// The oldest token is first. Only the thread `http` locks it.
    tokens: Mutex<VecDeque<AcceptedToken>>,
    file: BackgroundFile,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AcceptedToken {
    /// In base64url. The token itself is a secret, and is not saved.
    digest: String,
    pod_uid: String,
}

impl AcceptedTokens {
    /// Reads the tokens that an earlier process has saved. If the file is damaged, each token is verified
    /// again.
    pub(super) fn read(state_directory: &Path) -> Self {
        let accepted = Self { tokens: Mutex::default(), file: BackgroundFile::new(state_directory, FILE) };
        accepted.restore();
        accepted
    }

    /// Reads the file again.
    pub(super) fn restore(&self) {
        *lock(&self.tokens) = self.file.load().unwrap_or_default();
    }

    pub(super) fn clear(&self) {
        let mut tokens = lock(&self.tokens);
        tokens.clear();
        self.file.save(&*tokens);
    }

    /// Whether the API server has accepted this token. It may have expired since then.
    pub(super) fn contains(&self, token: &str, pod: &PodUid) -> bool {
        lock(&self.tokens).contains(&AcceptedToken::new(token, pod))
    }

    /// Adds a token, and saves all tokens in the background.
    pub(super) fn insert(&self, token: &str, pod: &PodUid) {
        let token = AcceptedToken::new(token, pod);
        let mut tokens = lock(&self.tokens);
        // Several requests can send a new token at the same time.
        if !tokens.contains(&token) {
            push_evicting(&mut tokens, token);
            self.file.save(&*tokens);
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
    use super::*;

    fn token(number: usize, pod: &str) -> AcceptedToken {
        AcceptedToken::new(&format!("token {number}"), &PodUid::from(pod))
    }

    #[test]
    fn each_token_is_saved_once() {
        let directory = tempfile::tempdir().unwrap();
        let accepted = AcceptedTokens::read(directory.path());
        let pods: Vec<_> = (0..50).map(|number| PodUid::from(&*format!("u-{number}"))).collect();
        pods.iter().chain(&pods).for_each(|pod| accepted.insert("secret", pod));
        assert_eq!(lock(&accepted.tokens).len(), pods.len());
        let restarted = AcceptedTokens::read(directory.path());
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
