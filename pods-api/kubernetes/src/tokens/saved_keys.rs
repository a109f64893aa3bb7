//! The cluster's keys of service account tokens, as this server has last read them. Only the thread `http`
//! uses this.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::pod::ArcCell;
use pods_api_core::state::BackgroundFile;
use pods_api_process::supervisor::isolated;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::cluster_keys::ClusterKeys;
use super::requests::TokenRequests;
use super::token::{ServiceAccountToken, TokenError};

/// The file in the state directory.
const FILE: &str = "token-keys";

/// The shortest time between two requests for the keys.
pub(super) const KEYS_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct SavedKeys {
    pub(super) current: ArcCell<ClusterKeys>,
    /// When the keys were requested last. Locked during the request, so that there is only one.
    pub(super) requested: Arc<Mutex<Option<Instant>>>,
    file: BackgroundFile,
}

impl SavedKeys {
    /// Reads the keys that an earlier process has saved. Damaged keys are read again from the API server.
    pub(super) fn read(state_directory: &Path) -> Self {
        let file = BackgroundFile::new(state_directory, FILE);
        Self { current: ArcCell::new(file.load().unwrap_or_default()), requested: Arc::default(), file }
    }

    pub(super) fn verify(&self, token: &ServiceAccountToken<'_>) -> Result<(), TokenError> {
        self.current.load().verify(token)
    }

    pub(super) fn replace(&self, keys: ClusterKeys) {
        self.file.save(&keys);
        self.current.store(Arc::new(keys));
    }

    /// Reads the keys from the API server, unless it was asked less than a minute ago. Returns `false` if
    /// this failed.
    pub(super) async fn refresh(self: &Arc<Self>, requests: &TokenRequests) -> bool {
        let mut requested = self.requested.clone().lock_owned().await;
        if requested.is_some_and(|requested| requested.elapsed() < KEYS_INTERVAL) {
            return true;
        }
        *requested = Some(Instant::now());

        // In a task, because nobody could ask again for a minute if the caller gave up.
        let saved = self.clone();
        let requests = requests.clone();
        let task = tokio::spawn(isolated(async move {
            let is_current = saved.request(&requests).await;
            drop(requested);
            is_current
        }));
        task.await.unwrap_or(false)
    }

    async fn request(&self, requests: &TokenRequests) -> bool {
        match requests.keys().await {
            Ok(Some(keys)) if keys != *self.current.load_full() => {
                self.replace(keys);
                true
            }
            // The keys are unchanged, or this server has no service account with which to read them.
            Ok(_) => true,
            Err(error) => {
                tracing::info!(error, "cannot read the keys of service account tokens; using the saved ones");
                false
            }
        }
    }
}
