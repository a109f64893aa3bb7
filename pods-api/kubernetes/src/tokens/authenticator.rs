//! Verifies tokens with the saved keys of the cluster, or asks the API server.
//!
//! Only a service account may read the keys. A server that uses the credentials of the kubelet asks the API
//! server once about each token. All of this runs on the thread that serves the Kubernetes API.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_client::Client;
use pods_api_core::apiserver::HealthMonitor;
use pods_api_core::apiserver::clock::cluster_time;
use pods_api_core::pod::{ClusterFacts, ClusterIdentity, ClusterMatch, ClusterSign, NodeUid};
use pods_api_core::state::{BackgroundFile, load_file, replace_file};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::watch;
use tokio::time::sleep;

use super::accepted::AcceptedTokens;
use super::cluster_keys::ClusterKeys;
use super::requests::{TokenRequests, undecided};
use super::reviews::{PendingReview, Reviews, Verdict};
use super::rights::{MissingRights, Right};
use super::saved_keys::{KEYS_INTERVAL, SavedKeys};
use super::token::{ServiceAccountToken, TokenError, digest_of};
use super::untimely::{Clocks, UntimelyTokens};

/// The files in the state directory.
const NODE: &str = "token-node";
/// Release 0.7.0 has the Node's UID in this file.
const FORMER_NODE: &str = "token-cluster";
const HOST_TOKEN: &str = "token";

/// How long a key is used after the cluster has withdrawn it.
const KEYS_LIFETIME: Duration = Duration::from_secs(3600);

const TOO_MANY_TOKENS: &str = "its sender has sent too many such tokens";

/// A connection to the API server.
pub struct ApiServerConnection {
    /// The client, with the server's current credentials.
    pub client: Client,
    /// The server's own service account token, if the client uses one.
    pub token: Option<String>,
}

/// Connects to the API server. May block, because it reads files. The error says why there is no connection.
pub type ConnectApiServer = Box<dyn FnMut() -> Result<ApiServerConnection, String> + Send>;

/// Verifies the tokens of callers.
pub struct Authenticator {
    pub(super) requests: TokenRequests,
    state_directory: PathBuf,
    host_token: String,
    pub(super) keys: Arc<SavedKeys>,
    /// Knows whether the API server is unreachable. Without it, each review finds that out by itself.
    api_server: Option<Arc<HealthMonitor>>,
    untimely: Arc<UntimelyTokens>,
    accepted: Arc<AcceptedTokens>,
    reviews: Arc<Reviews>,
}

impl Authenticator {
    /// Reads the keys and the host token that an earlier process has saved. Creates the host token if there
    /// is none.
    ///
    /// # Errors
    /// The kernel has no random numbers for the host token.
    pub fn new(state_directory: PathBuf, connect: ConnectApiServer) -> io::Result<Self> {
        Ok(Self {
            requests: TokenRequests::new(connect),
            host_token: read_or_create_host_token(&state_directory)?,
            accepted: Arc::new(AcceptedTokens::read(&state_directory)),
            keys: Arc::new(SavedKeys::read(&state_directory)),
            state_directory,
            api_server: None,
            untimely: Arc::default(),
            reviews: Arc::default(),
        })
    }

    /// Spares requests the wait for a review while `api_server` knows of an outage.
    pub fn with_health(self, api_server: Arc<HealthMonitor>) -> Self {
        Self { api_server: Some(api_server), ..self }
    }

    /// Reads which tokens the server that this one replaces has accepted since this one started.
    pub(crate) fn restore(&self) {
        self.accepted.restore();
    }

    /// The token with which the user of this server identifies itself. Only this user can read the file of
    /// the token.
    pub fn host_token(&self) -> &str {
        &self.host_token
    }

    /// Whether this is the host token.
    pub(crate) fn is_host_token(&self, text: &str) -> bool {
        // The time that it takes to compare digests says nothing about the token.
        digest_of(text) == digest_of(&self.host_token)
    }

    /// Checks that a token has begun and has not expired. The arguments are those of
    /// [`Authenticator::verify`].
    ///
    /// If the node's clock or the estimate of the API server's clock calls it expired, or both call it not
    /// yet valid, the API server decides. If that does not answer, the estimate decides.
    pub(crate) async fn check_times(
        &self,
        token: &ServiceAccountToken<'_>,
        address: IpAddr,
        is_pod_on_node: bool,
    ) -> Result<(), TokenError> {
        let read_clocks = || Clocks::at(token, SystemTime::now(), cluster_time());
        let clocks = read_clocks();
        let Some(objection) = clocks.objection() else { return Ok(()) };
        // The API server is not asked about a token with a wrong signature.
        if let Err(forged @ TokenError::Invalid(_)) = self.keys.verify(token) {
            return Err(forged);
        }

        let digest = token.digest();
        let is_outage = self.api_server.as_ref().is_some_and(|api_server| api_server.is_unreachable());
        if is_outage || !self.untimely.is_review_due(&digest) {
            return self.untimely.verdict(&digest, &clocks).unwrap_or(clocks.by_estimate);
        }

        let doubt = format!("by one of two clocks, {objection}");
        let review = self.review_untimely(token, &doubt);
        let Some(review) = self.start_review(token, address, is_pod_on_node, review) else {
            // A caller must not get past the API server by using up its reviews.
            return match self.untimely.verdict(&digest, &clocks) {
                Some(Err(rejection)) => Err(rejection),
                None if clocks.both_object() => clocks.by_estimate,
                _ => Err(undecided(&doubt, TOO_MANY_TOKENS)),
            };
        };

        // A caller that is being served does not wait. The review decides about its next requests.
        if self.untimely.verdict(&digest, &clocks) == Some(Ok(())) {
            return Ok(());
        }
        let verdict = review.verdict().await;
        // The response to the review can have changed the estimate.
        self.untimely.verdict(&digest, &read_clocks()).unwrap_or(verdict)
    }

    /// Asks the API server about an untimely token, and records the answer.
    fn review_untimely(
        &self,
        token: &ServiceAccountToken<'_>,
        doubt: &str,
    ) -> impl Future<Output = Verdict> + use<> {
        let review = self.requests.review(token, doubt);
        let digest = token.digest();
        let untimely = self.untimely.clone();
        let api_server = self.api_server.clone();
        async move {
            let verdict = review.await;
            untimely.record(digest, &verdict);
            let is_unanswered = matches!(verdict, Err(TokenError::Undecided(_)));
            if is_unanswered && let Some(api_server) = api_server {
                api_server.suspect();
            }
            verdict
        }
    }

    /// Starts `review`, and saves the token if the API server accepts it. `None` beyond the sender's limit.
    fn start_review(
        &self,
        token: &ServiceAccountToken<'_>,
        address: IpAddr,
        is_pod_on_node: bool,
        review: impl Future<Output = Verdict> + Send + 'static,
    ) -> Option<PendingReview> {
        let accepted = self.accepted.clone();
        let text = token.text.to_owned();
        let pod = token.pod.clone();
        let review_and_save = async move {
            review.await?;
            if is_pod_on_node {
                accepted.insert(&text, &pod);
            }
            Ok(())
        };
        self.reviews.start(token.digest(), address, is_pod_on_node.then_some(&token.pod), review_and_save)
    }

    /// Verifies that the cluster has issued this token. `address` is the address of the sender.
    ///
    /// Saves the answer of the API server only if `is_pod_on_node`, so that pods of other nodes cannot evict
    /// tokens.
    ///
    /// # Errors
    /// The cluster has not issued the token, or only the API server can verify it and does not respond.
    pub async fn verify(
        &self,
        token: &ServiceAccountToken<'_>,
        address: IpAddr,
        is_pod_on_node: bool,
    ) -> Result<(), TokenError> {
        if self.accepted.contains(token.text, &token.pod) {
            return Ok(());
        }

        let mut by_keys = self.keys.verify(token);
        if let Err(TokenError::Undecided(_)) = by_keys {
            // The cluster may have a new key.
            self.keys.refresh(&self.requests).await;
            by_keys = self.keys.verify(token);
        }
        let Err(TokenError::Undecided(doubt)) = by_keys else { return by_keys };

        // The keys neither prove nor refute the token, so the API server decides.
        match self.start_review(token, address, is_pod_on_node, self.requests.review(token, &doubt)) {
            Some(review) => review.verdict().await,
            None => {
                let rejection = self.reviews.rejection(&token.digest());
                Err(rejection.unwrap_or_else(|| undecided(&doubt, TOO_MANY_TOKENS)))
            }
        }
    }

    /// Reads the keys immediately, and again every hour. Never returns.
    pub(crate) async fn keep_keys_current(&self) {
        loop {
            let is_current = self.keys.refresh(&self.requests).await;
            sleep(if is_current { KEYS_LIFETIME } else { KEYS_INTERVAL }).await;
        }
    }

    /// Replaces the keys and drops the accepted tokens whenever the node has another Node object, also since
    /// the last server ran. After `kubeadm reset`, that belongs to another cluster. Never returns.
    pub(crate) async fn follow_cluster(&self, mut facts: watch::Receiver<ClusterFacts>) {
        let file = BackgroundFile::new(&self.state_directory, NODE);
        let saved = self.saved_node(&file).map(|uid| ClusterSign::Node(Some(uid)));
        let mut known = saved.map(ClusterIdentity::of).unwrap_or_default();
        loop {
            let uid = ClusterFacts::other_node(&mut facts, &known).await;
            let node = ClusterSign::Node(Some(uid.clone()));
            // If no Node is known yet, its UID is only saved.
            if known.compare(&node) == ClusterMatch::Other {
                let Some(keys) = self.keys_of_new_cluster().await else {
                    // Without an answer, the old keys and tokens are all that agents have.
                    sleep(KEYS_INTERVAL).await;
                    continue;
                };
                self.keys.replace(keys);
                self.accepted.clear();
            }
            file.save(&uid.as_str());
            known.learn(node);
        }
    }

    /// The UID of the Node that an earlier server has saved in `file`, or else in [`FORMER_NODE`].
    fn saved_node(&self, file: &BackgroundFile) -> Option<NodeUid> {
        if let Some(uid) = file.load::<String>() {
            return Some(uid.as_str().into());
        }
        let former: serde_json::Value = BackgroundFile::new(&self.state_directory, FORMER_NODE).load()?;
        Some(former["node_uid"].as_str()?.into())
    }

    /// Requests the keys after the Node has changed. They are empty if this server may not read them. `None`
    /// if the request has failed for another reason.
    async fn keys_of_new_cluster(&self) -> Option<ClusterKeys> {
        match self.requests.keys().await {
            Ok(keys) => Some(keys.unwrap_or_default()),
            Err(_) if self.requests.missing_rights.lacks(Right::ReadKeys) => Some(ClusterKeys::default()),
            Err(_) => None,
        }
    }

    /// The rights that the server lacks at the API server, as far as it knows.
    pub(crate) fn missing_rights(&self) -> Arc<MissingRights> {
        self.requests.missing_rights.clone()
    }

    /// Asks whether the server may create TokenReviews: immediately, and again every hour, or every minute
    /// while it may not. A server that has the keys needs the right only when the cluster changes them, which
    /// can be months after its installation. Never returns.
    pub(crate) async fn keep_rights_current(&self) {
        loop {
            let is_allowed = self.requests.check_right_to_review().await;
            sleep(if is_allowed == Some(true) { KEYS_LIFETIME } else { KEYS_INTERVAL }).await;
        }
    }
}

impl std::fmt::Debug for Authenticator {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authenticator").field("keys", &self.keys.current).finish_non_exhaustive()
    }
}

/// Returns the saved host token, or else creates and saves one. A failure to save is only logged.
fn read_or_create_host_token(directory: &Path) -> io::Result<String> {
    if let Some(token) = load_file(directory, HOST_TOKEN, |bytes| parse_host_token(&bytes)) {
        return Ok(token);
    }
    let file = directory.join(HOST_TOKEN);
    let is_unreadable = file.exists();

    let mut secret = [0; 32];
    SystemRandom::new()
        .fill(&mut secret)
        .map_err(|_| io::Error::other("the kernel has no random numbers"))?;
    let token = URL_SAFE_NO_PAD.encode(secret);

    let saved = if is_unreadable {
        // A file that cannot be read may still have a token that clients use, so it is not replaced.
        Err(io::Error::other("the file cannot be read"))
    } else {
        replace_file(directory, HOST_TOKEN, |output| output.write_all(token.as_bytes()))
    };
    if let Err(error) = saved {
        tracing::warn!(file = %file.display(), %error, "cannot keep the token for root, so it changes with each start");
    }
    Ok(token)
}

fn parse_host_token(bytes: &[u8]) -> Result<String, &'static str> {
    let token = str::from_utf8(bytes).unwrap_or_default().trim();
    if token.is_empty() || token.contains(char::is_control) {
        return Err("it has no token");
    }
    Ok(token.to_owned())
}
