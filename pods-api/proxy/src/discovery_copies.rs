//! Keeps the last answers of the API server about its version and its resources. Many agents ask for these
//! when they start. An account gets only the answers that the API server has given to it.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header};
use pods_api_core::state::saved_file::{SavedFile, shared_values};
use serde::{Deserialize, Serialize};

use super::body::read_up_to;
use super::lock;

/// The size of all copies. Beyond it, the account with the most bytes loses its oldest copy.
const MAX_BYTES: usize = 8 << 20;

/// The size of one answer that is kept.
const MAX_COPY_BYTES: usize = 2 << 20;

/// What a copy costs besides its texts. This also limits the number of copies.
const OVERHEAD_BYTES: usize = 2 << 10;

/// The copies.
pub(super) struct DiscoveryCopies {
    /// The oldest is first. Locked by the thread `http` only.
    copies: Mutex<Vec<Arc<DiscoveryCopy>>>,
    file: SavedFile,
}

/// What an answer depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiscoveryKey {
    account_uid: String,
    path: String,
    accept: String,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct DiscoveryCopy {
    key: DiscoveryKey,
    content_type: String,
    body: String,
}

/// The content of the file in the state directory.
#[derive(Default, Serialize, Deserialize)]
struct SavedCopies(#[serde(with = "shared_values")] Vec<Arc<DiscoveryCopy>>);

/// Lets responses share the body of a copy.
struct SharedBody(Arc<DiscoveryCopy>);

impl DiscoveryKey {
    /// Returns the key of a request, and changes the request so that the answer is whole and not compressed.
    pub(super) fn prepare(request: &mut Request<()>, account_uid: &str) -> Self {
        request.headers_mut().remove(header::ACCEPT_ENCODING);
        request.headers_mut().remove(header::IF_NONE_MATCH);
        let path = request.uri().path().trim_end_matches('/').to_owned();
        Self { account_uid: account_uid.to_owned(), path, accept: text(request.headers(), header::ACCEPT) }
    }
}

impl DiscoveryCopies {
    pub(super) fn new(state_directory: &Path) -> Self {
        Self { copies: Mutex::default(), file: SavedFile::new(state_directory, "discovery") }
    }

    pub(super) fn restore(&self) {
        *lock(&self.copies) = self.file.load::<SavedCopies>().0;
    }

    /// Returns the last answer.
    pub(super) fn get(&self, key: &DiscoveryKey) -> Option<Response<Body>> {
        let copy = lock(&self.copies).iter().find(|copy| copy.key == *key)?.clone();
        Some(([(header::CONTENT_TYPE, copy.content_type.clone())], shared_body(copy)).into_response())
    }

    /// Keeps a copy of a successful response to a discovery request, unless it is too long or no text.
    /// Returns a response with the same content.
    ///
    /// `is_known` tells whether the service account with a UID still has an agent on this node. Storing a new
    /// copy drops the copies of the accounts that have none.
    pub(super) async fn keep(
        &self,
        key: DiscoveryKey,
        response: Response<Body>,
        is_known: impl Fn(&str) -> bool,
    ) -> Response<Body> {
        if response.status() != StatusCode::OK {
            return response;
        }
        let (head, body) = response.into_parts();
        let whole = match read_up_to(body, MAX_COPY_BYTES).await {
            Ok(whole) => whole,
            Err(body) => return Response::from_parts(head, body),
        };
        let body = match String::from_utf8(whole) {
            Ok(body) => {
                let copy =
                    DiscoveryCopy { key, content_type: text(&head.headers, header::CONTENT_TYPE), body };
                shared_body(self.insert(copy, is_known))
            }
            Err(binary) => binary.into_bytes().into(),
        };
        Response::from_parts(head, body)
    }

    pub(super) async fn keep_saved(&self, stopped: impl Future<Output = ()>) {
        self.file.keep_saved(|| SavedCopies(lock(&self.copies).clone()), stopped).await;
    }

    fn insert(&self, new: DiscoveryCopy, is_known: impl Fn(&str) -> bool) -> Arc<DiscoveryCopy> {
        let mut copies = lock(&self.copies);
        if let Some(same) = copies.iter().find(|copy| ***copy == new) {
            return same.clone();
        }
        let new = Arc::new(new);
        copies.retain(|copy| copy.key != new.key && is_known(&copy.key.account_uid));
        copies.push(new.clone());
        while let Some(position) = copy_to_evict(&copies) {
            copies.remove(position);
        }
        self.file.mark_changed();
        new
    }
}

impl AsRef<[u8]> for SharedBody {
    fn as_ref(&self) -> &[u8] {
        self.0.body.as_bytes()
    }
}

fn shared_body(copy: Arc<DiscoveryCopy>) -> Body {
    Bytes::from_owner(SharedBody(copy)).into()
}

/// The position of the oldest copy of the account with the most bytes. `None` if all copies fit.
fn copy_to_evict(copies: &[Arc<DiscoveryCopy>]) -> Option<usize> {
    let mut bytes_of_accounts = HashMap::<&str, usize>::new();
    for copy in copies {
        let bytes = OVERHEAD_BYTES + copy.key.path.len() + copy.key.accept.len() + copy.body.len();
        *bytes_of_accounts.entry(&copy.key.account_uid).or_default() += bytes;
    }
    if bytes_of_accounts.values().sum::<usize>() <= MAX_BYTES {
        return None;
    }
    let (largest, _) = bytes_of_accounts.into_iter().max_by_key(|(_, bytes)| *bytes)?;
    copies.iter().position(|copy| copy.key.account_uid == largest)
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> String {
    let values = headers.get_all(name).into_iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    values.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(account: &str, path: &str) -> DiscoveryKey {
        DiscoveryKey::prepare(&mut Request::get(path).body(()).unwrap(), account)
    }

    /// Returns the length of the body that the client gets.
    async fn keep(copies: &DiscoveryCopies, key: DiscoveryKey, bytes: usize) -> usize {
        let response = copies.keep(key, Response::new("a".repeat(bytes).into()), |_| true).await;
        axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap().len()
    }

    #[tokio::test]
    async fn account_with_many_copies_evicts_only_its_own() {
        let copies = DiscoveryCopies::new(tempfile::tempdir().unwrap().path());
        keep(&copies, key("quiet", "/api"), 100).await;
        for number in 0..20 {
            keep(&copies, key("busy", &format!("/apis/{number}")), 1 << 20).await;
        }
        assert!(
            copies.get(&key("quiet", "/api/")).is_some() && copies.get(&key("busy", "/apis/19")).is_some()
        );
        assert!(copies.get(&key("busy", "/apis/0")).is_none() && copies.get(&key("busy", "/api")).is_none());
    }

    #[tokio::test]
    async fn large_answer_passes_whole_and_is_not_kept() {
        let copies = DiscoveryCopies::new(tempfile::tempdir().unwrap().path());
        assert_eq!(keep(&copies, key("a", "/apis"), MAX_COPY_BYTES + 1).await, MAX_COPY_BYTES + 1);
        assert!(copies.get(&key("a", "/apis")).is_none());
    }
}
