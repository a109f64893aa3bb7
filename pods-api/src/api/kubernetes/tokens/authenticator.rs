//! Verifies tokens with the saved keys of the cluster, or asks the API server.
//!
//! Only a service account may read the keys. A server that uses the credentials of the kubelet asks the API
//! server once about each token. All of this runs on the thread that serves the Kubernetes API.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::panic::UnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Request;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use kube_client::core::params::PostParams;
use kube_client::{Api, Client};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::accepted::AcceptedTokens;
use super::cluster_keys::{ClusterKeys, KeySet};
use super::reviews::Reviews;
use super::rights::{MissingRights, Right};
use super::token::{ServiceAccountToken, TokenError, TokenOrigin, digest_of};
use super::untimely::{Answer, UntimelyTokens};
use crate::apiserver::HealthMonitor;
use crate::apiserver::clock::cluster_time;
use crate::apiserver::credentials::on_credentials_thread;
use crate::pod::{ArcCell, ClusterFacts, NodeUid};
use crate::state::{BackgroundFile, load_file, replace_file};
use crate::util::causes::with_causes;
use crate::util::lock;

/// The files in the state directory.
const KEYS: &str = "token-keys";
const NODE: &str = "token-node";
/// Release 0.7.0 has the Node's UID in this file.
const FORMER_NODE: &str = "token-cluster";
const HOST_TOKEN: &str = "token";

/// The shortest time between two requests for the keys.
const KEYS_INTERVAL: Duration = Duration::from_secs(60);

/// How long a key is used after the cluster has withdrawn it.
const KEYS_LIFETIME: Duration = Duration::from_secs(3600);

/// How long the API server may take for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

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
    /// Locked by the blocking task that connects.
    connect: Arc<Mutex<ConnectApiServer>>,
    state_directory: PathBuf,
    host_token: String,
    keys: ArcCell<ClusterKeys>,
    /// When the keys were requested last. Locked during the request, so that there is only one.
    pub(super) keys_requested: tokio::sync::Mutex<Option<Instant>>,
    keys_file: BackgroundFile,
    /// Knows whether the API server is unreachable. Without it, each review finds that out by itself.
    api_server: Option<Arc<HealthMonitor>>,
    untimely: UntimelyTokens,
    accepted: AcceptedTokens,
    reviews: Reviews,
    missing_rights: Arc<MissingRights>,
}

// Released programs can depend on this, and the field `api_server` would take it away.
impl UnwindSafe for Authenticator {}

impl Authenticator {
    /// Reads the keys and the host token that an earlier process has saved. Creates the host token if there
    /// is none.
    ///
    /// # Errors
    /// The kernel has no random numbers for the host token.
    pub fn new(state_directory: PathBuf, connect: ConnectApiServer) -> io::Result<Self> {
        // Damaged keys are read again from the API server.
        let keys_file = BackgroundFile::new(&state_directory, KEYS);
        Ok(Self {
            connect: Arc::new(Mutex::new(connect)),
            host_token: read_or_create_host_token(&state_directory)?,
            accepted: AcceptedTokens::read(&state_directory),
            state_directory,
            keys: ArcCell::new(keys_file.load().unwrap_or_default()),
            keys_file,
            api_server: None,
            untimely: UntimelyTokens::default(),
            keys_requested: tokio::sync::Mutex::default(),
            reviews: Reviews::default(),
            missing_rights: Arc::default(),
        })
    }

    /// Spares requests the wait for a review while `api_server` knows of an outage.
    pub(crate) fn with_health(self, api_server: Arc<HealthMonitor>) -> Self {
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
    pub fn is_host_token(&self, text: &str) -> bool {
        // The time that it takes to compare digests says nothing about the token.
        digest_of(text) == digest_of(&self.host_token)
    }

    /// Checks that a token has begun and has not expired. The arguments are those of
    /// [`Authenticator::verify`].
    ///
    /// If the node's clock or the estimate of the API server's clock objects, the API server decides. If that
    /// does not answer, the estimate decides.
    pub(crate) async fn check_times(
        &self,
        token: &ServiceAccountToken<'_>,
        address: IpAddr,
        is_pod_on_node: bool,
    ) -> Result<(), TokenError> {
        let by_node = token.check_times(SystemTime::now());
        let objection = match (token.check_times(cluster_time()), &by_node) {
            (Ok(()), Ok(())) => return Ok(()),
            (Err(objection), _) => objection,
            (Ok(()), Err(objection)) => objection.clone(),
        };
        // The API server is not asked about a token with a wrong signature.
        if let Err(forged @ TokenError::Invalid(_)) = self.keys.load().verify(token) {
            return Err(forged);
        }

        let doubt = format!("by one of two clocks, {objection}");
        let is_outage = self.api_server.as_ref().is_some_and(|api_server| api_server.is_unreachable());
        if !is_outage && self.untimely.is_review_due(&token.digest()) {
            self.review_untimely(token, address, is_pod_on_node, &doubt).await;
        }

        // The response to the review can have changed the estimate.
        let by_estimate = token.check_times(cluster_time());
        let both_clocks_object = by_node.is_err() && by_estimate.is_err();
        match self.untimely.answer(&token.digest()) {
            Some(Answer::Accepted) => Ok(()),
            _ if both_clocks_object => by_estimate,
            Some(Answer::Rejected(error)) => Err(error),
            // The API server has not answered, or is known to be unreachable.
            Some(Answer::Missing) => by_estimate,
            None if is_outage => by_estimate,
            // A caller must not get past the API server by using up its reviews.
            None => Err(undecided(&doubt, TOO_MANY_TOKENS)),
        }
    }

    /// Asks the API server about an untimely token, and records the answer. Does nothing beyond the sender's
    /// limit.
    async fn review_untimely(
        &self,
        token: &ServiceAccountToken<'_>,
        address: IpAddr,
        is_pod_on_node: bool,
        doubt: &str,
    ) {
        let review = async {
            let verdict = self.review(token, doubt).await;
            self.untimely.record(token.digest(), &verdict);
            let is_unanswered = matches!(verdict, Err(TokenError::Undecided(_)));
            if is_unanswered && let Some(api_server) = &self.api_server {
                api_server.suspect();
            }
            verdict
        };

        let limited = || undecided(doubt, TOO_MANY_TOKENS);
        let pod = is_pod_on_node.then_some(&token.pod);
        let verdict = self.reviews.decide(token.text, address, pod, review, limited).await;
        if verdict.is_ok() && is_pod_on_node {
            self.accepted.insert(token.text, &token.pod);
        }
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

        let mut by_keys = self.keys.load().verify(token);
        if let Err(TokenError::Undecided(_)) = by_keys {
            // The cluster may have a new key.
            self.refresh_keys().await;
            by_keys = self.keys.load().verify(token);
        }
        let Err(TokenError::Undecided(doubt)) = by_keys else { return by_keys };

        // The keys neither prove nor refute the token, so the API server decides.
        let limited = || undecided(&doubt, TOO_MANY_TOKENS);
        let pod = is_pod_on_node.then_some(&token.pod);
        self.reviews.decide(token.text, address, pod, self.review(token, &doubt), limited).await?;
        if is_pod_on_node {
            self.accepted.insert(token.text, &token.pod);
        }
        Ok(())
    }

    /// Reads the keys immediately, and again every hour. Never returns.
    pub async fn keep_keys_current(&self) {
        loop {
            let is_current = self.refresh_keys().await;
            sleep(if is_current { KEYS_LIFETIME } else { KEYS_INTERVAL }).await;
        }
    }

    /// Replaces the keys and drops the accepted tokens whenever the node has another Node object, also since
    /// the last server ran. After `kubeadm reset`, that belongs to another cluster. Never returns.
    pub(crate) async fn follow_cluster(&self, mut facts: watch::Receiver<ClusterFacts>) {
        let file = BackgroundFile::new(&self.state_directory, NODE);
        let mut known = self.saved_node(&file);
        loop {
            let uid = ClusterFacts::other_node(&mut facts, known.as_ref()).await;
            // If no Node is known yet, its UID is only saved.
            if known.is_some() {
                let Some(keys) = self.keys_of_new_cluster().await else {
                    // Without an answer, the old keys and tokens are all that agents have.
                    sleep(KEYS_INTERVAL).await;
                    continue;
                };
                self.set_keys(keys);
                self.accepted.clear();
            }
            file.save(&uid.as_str());
            known = Some(uid);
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
        match self.request_keys().await {
            Ok(keys) => Some(keys.unwrap_or_default()),
            Err(_) if self.missing_rights.lacks(Right::ReadKeys) => Some(ClusterKeys::default()),
            Err(_) => None,
        }
    }

    /// The rights that the server lacks at the API server, as far as it knows.
    pub(crate) fn missing_rights(&self) -> Arc<MissingRights> {
        self.missing_rights.clone()
    }

    /// Asks whether the server may create TokenReviews: immediately, and again every hour, or every minute
    /// while it may not. A server that has the keys needs the right only when the cluster changes them, which
    /// can be months after its installation. Never returns.
    pub(crate) async fn keep_rights_current(&self) {
        loop {
            let is_allowed = self.check_right_to_review().await;
            sleep(if is_allowed == Some(true) { KEYS_LIFETIME } else { KEYS_INTERVAL }).await;
        }
    }

    /// Asks whether the server may create TokenReviews. Every user may ask this. `None` if there is no
    /// answer.
    pub(super) async fn check_right_to_review(&self) -> Option<bool> {
        let resource_attributes = Some(ResourceAttributes {
            verb: Some("create".to_owned()),
            group: Some("authentication.k8s.io".to_owned()),
            resource: Some("tokenreviews".to_owned()),
            ..ResourceAttributes::default()
        });
        let spec = SelfSubjectAccessReviewSpec { resource_attributes, non_resource_attributes: None };
        let question = SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() };

        let questions = Api::all(self.connect().await.ok()?.client);
        let response = timeout(ANSWER_TIMEOUT, questions.create(&PostParams::default(), &question)).await;
        let Ok(Ok(answer)) = response else { return None };

        let is_allowed = answer.status?.allowed;
        self.missing_rights.record(Right::CreateReviews, is_allowed);
        Some(is_allowed)
    }

    /// Reads the keys from the API server, unless it was asked less than a minute ago. Returns `false` if
    /// this failed.
    async fn refresh_keys(&self) -> bool {
        let mut requested = self.keys_requested.lock().await;
        if requested.is_some_and(|requested| requested.elapsed() < KEYS_INTERVAL) {
            return true;
        }
        *requested = Some(Instant::now());

        match self.request_keys().await {
            Ok(Some(keys)) if keys != *self.keys.load_full() => {
                self.set_keys(keys);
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

    /// Requests the keys. Returns `None` if the server's credentials are not those of a service account.
    ///
    /// No request returns the issuer and the audience of the API server, so this reads them in the server's
    /// own token.
    async fn request_keys(&self) -> Result<Option<ClusterKeys>, String> {
        let api_server = self.connect().await?;
        let Some(origin) = api_server.token.as_deref().and_then(TokenOrigin::of) else { return Ok(None) };
        let request = Request::get("/openid/v1/jwks").body(Vec::new()).expect("the path is valid");
        let KeySet { keys } = self.answer(Right::ReadKeys, api_server.client.request(request)).await?;
        Ok(Some(ClusterKeys { origin, keys }))
    }

    fn set_keys(&self, keys: ClusterKeys) {
        self.keys_file.save(&keys);
        self.keys.store(Arc::new(keys));
    }

    /// Asks the API server about a token that the keys cannot verify. `doubt` says why they cannot.
    async fn review(&self, token: &ServiceAccountToken<'_>, doubt: &str) -> Result<(), TokenError> {
        let status = match self.request_review(token.text).await {
            Ok(review) => review.status.unwrap_or_default(),
            Err(error) => return Err(undecided(doubt, &format!("the API server does not help: {error}"))),
        };
        if status.authenticated != Some(true) {
            let reason = status.error.unwrap_or_else(|| doubt.to_owned());
            return Err(TokenError::Invalid(format!("the API server rejects the token: {reason}")));
        }

        // Tokens of other issuers can claim any pod. The API server sets this field only for tokens that it
        // has issued.
        let pods = status.user.and_then(|user| user.extra?.remove("authentication.kubernetes.io/pod-uid"));
        if pods.is_some_and(|pods| pods == [token.pod.as_str()]) {
            Ok(())
        } else {
            Err(TokenError::invalid("the API server accepts the token, but not as that of a pod"))
        }
    }

    async fn request_review(&self, token: &str) -> Result<TokenReview, String> {
        let api_server = self.connect().await?;
        let spec = TokenReviewSpec { token: token.to_owned(), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        self.answer(Right::CreateReviews, Api::all(api_server.client).create(&PostParams::default(), &review))
            .await
    }

    /// Waits for the answer to a request that needs `right`, and records whether the server has that right.
    async fn answer<T>(
        &self,
        right: Right,
        request: impl Future<Output = Result<T, kube_client::Error>>,
    ) -> Result<T, String> {
        match timeout(ANSWER_TIMEOUT, request).await {
            Ok(Ok(answer)) => {
                self.missing_rights.record(right, true);
                Ok(answer)
            }
            Ok(Err(kube_client::Error::Api(status))) => {
                if status.code == 403 {
                    self.missing_rights.record(right, false);
                }
                Err(status.message.clone())
            }
            Ok(Err(error)) => Err(with_causes(&error)),
            Err(_) => Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())),
        }
    }

    async fn connect(&self) -> Result<ApiServerConnection, String> {
        let connect = self.connect.clone();
        let connected = on_credentials_thread(ANSWER_TIMEOUT, move || lock(&connect)()).await;
        connected.map_err(|error| format!("pods-api has no credentials: {error}"))?
    }
}

impl std::fmt::Debug for Authenticator {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authenticator").field("keys", &self.keys).finish_non_exhaustive()
    }
}

/// The error for a token that the keys cannot verify because of `doubt`, and the API server not because of
/// `reason`.
fn undecided(doubt: &str, reason: &str) -> TokenError {
    TokenError::Undecided(format!("cannot verify the token: {doubt}, and {reason}; try again later"))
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
